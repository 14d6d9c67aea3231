//go:build full

package brokers_test

import (
	"net"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/examples/brokers/rabbitmq"
)

// rabbitMQServer comes with Debian's package rabbitmq-server. The program of that name on PATH would change to another user.
const rabbitMQServer = "/usr/lib/rabbitmq/bin/rabbitmq-server"

func TestShopOnRabbitMQ(t *testing.T) {
	t.Parallel()
	shopSurvivesKills(t, "shop-rabbitmq", startRabbitMQ(t), 1000)
}

func TestFailuresOnRabbitMQ(t *testing.T) {
	t.Parallel()
	failures(t, rabbitmq.NewRouter, startRabbitMQ(t))
}

// startRabbitMQ starts a broker and its own Erlang port mapper. Both listen on loopback and end with the test.
func startRabbitMQ(t *testing.T) (url string) {
	t.Helper()
	dir, ports := t.TempDir(), freePorts(t, 3)
	amqp, mapper, distribution := ports[0], ports[1], ports[2]
	environment := []string{
		"PATH=" + os.Getenv("PATH"), "HOME=" + dir, "LANG=C.UTF-8",
		"ERL_EPMD_ADDRESS=127.0.0.1", "ERL_EPMD_PORT=" + mapper, "ERL_FLAGS=-start_epmd false -kernel inet_dist_use_interface {127,0,0,1}",
		"RABBITMQ_NODENAME=test@localhost", "RABBITMQ_NODE_IP_ADDRESS=127.0.0.1", "RABBITMQ_NODE_PORT=" + amqp, "RABBITMQ_DIST_PORT=" + distribution,
		"RABBITMQ_LOGS=-", "RUNNING_UNDER_SYSTEMD=true", // the script then replaces itself with the server
	}
	for _, name := range []string{"MNESIA_BASE", "LOG_BASE", "CONFIG_FILE", "ADVANCED_CONFIG_FILE", "CONF_ENV_FILE", "ENABLED_PLUGINS_FILE"} {
		environment = append(environment, "RABBITMQ_"+name+"="+filepath.Join(dir, name))
	}
	start(t, environment, "epmd")
	require.Eventually(t, func() bool {
		conn, err := net.Dial("tcp", "127.0.0.1:"+mapper)
		return err == nil && conn.Close() == nil
	}, patience, tick)
	start(t, environment, rabbitMQServer)
	url = "amqp://127.0.0.1:" + amqp
	require.Eventually(t, func() bool {
		conn, err := amqp091.Dial(url)
		return err == nil && conn.Close() == nil
	}, patience, 200*time.Millisecond)
	return url
}

func freePorts(t *testing.T, n int) (ports []string) {
	t.Helper()
	for range n {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
		defer listener.Close()
		ports = append(ports, strconv.Itoa(listener.Addr().(*net.TCPAddr).Port))
	}
	return ports
}
