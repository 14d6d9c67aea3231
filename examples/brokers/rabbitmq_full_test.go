//go:build full

package brokers_test

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/examples/brokers/rabbitmq"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// rabbitMQServer comes with Debian's package rabbitmq-server. The program of that name on PATH would change to another user.
const rabbitMQServer = "/usr/lib/rabbitmq/bin/rabbitmq-server"

func TestShopOnRabbitMQ(t *testing.T) {
	t.Parallel()
	shopSurvivesKills(t, startRabbitMQ(t).url, 1000)
}

func TestFailuresOnRabbitMQ(t *testing.T) {
	t.Parallel()
	failures(t, rabbitmq.Connect, startRabbitMQ(t).url)
}

// TestAConsumerMovesOnRabbitMQ follows "Move a consumer" of docs/guides/other-brokers.md.
func TestAConsumerMovesOnRabbitMQ(t *testing.T) {
	t.Parallel()
	url := startRabbitMQ(t).url
	for topic, oldQueue := range map[string]string{"orders": "orders:mails", "payments": "payments_mails"} {
		r := rig{database{t, testkit.Migrated(t)}, rabbitmq.Connect, url, topic}
		config := amqp.NewDurablePubSubConfig(url, amqp.GenerateQueueNameConstant(oldQueue))
		old, err := amqp.NewSubscriber(config, watermill.NopLogger{})
		require.NoError(t, err)
		messages, err := old.Subscribe(t.Context(), topic)
		require.NoError(t, err)
		queues := slices.Compact([]string{oldQueue, topic + ":mails"})
		early, err := r.connect(url, map[string][]string{topic: {"mails"}}, watermill.NopLogger{})
		if len(queues) == 1 {
			require.ErrorContains(t, err, "Move a consumer")
		} else { // the example's queue now fills beside the old one
			require.NoError(t, err)
			require.NoError(t, early.Publisher.Close())
		}
		direct, err := amqp.NewPublisher(config, watermill.NopLogger{})
		require.NoError(t, err)
		require.NoError(t, direct.Publish(topic, event.New("order.changed", nil, event.WithID("a1"))))
		testkit.Receive(t, messages).Ack()
		require.NoError(t, errors.Join(direct.Close(), old.Close()))

		conn, err := amqp091.Dial(url)
		require.NoError(t, err)
		channel, err := conn.Channel()
		require.NoError(t, err)
		for _, queue := range queues {
			_, err = channel.QueueDelete(queue, false, false, false)
			require.NoError(t, err)
		}
		require.NoError(t, conn.Close())

		r.write(topic, "a2", "a3")
		r.run(succeed)
		r.await("count(*) > 0 from millrace.inbox where event_id = 'a3'")
		require.Equal(testkit.Promise(t), []string{"a2", "a3"}, testkit.Column[string](t, r.db, "select event_id from millrace.inbox order by created_at"))
	}
}

func TestAConsumerThatIsNotListedIsRefusedOnRabbitMQ(t *testing.T) {
	t.Parallel()
	transport, err := rabbitmq.Connect(startRabbitMQ(t).url, map[string][]string{"orders": {"mails"}, "payments": {"late"}}, watermill.NopLogger{})
	require.NoError(t, err)
	defer transport.Publisher.Close()
	late, err := transport.Subscriber("late")
	require.NoError(t, err)
	defer late.Close()
	_, err = late.Subscribe(t.Context(), "orders")
	require.ErrorContains(t, err, "list late as a consumer of topic orders")
	_, err = late.Subscribe(t.Context(), "payments")
	require.NoError(t, err)
}

// startRabbitMQ starts a broker and its own Erlang port mapper. Both listen on loopback and end with the test.
func startRabbitMQ(t *testing.T) broker {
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
	var server *process
	b := broker{url: "amqp://127.0.0.1:" + amqp, stop: func() { server.stop() }} // a crash may lose confirmed messages
	b.start = func() {
		server = start(t, environment, rabbitMQServer)
		require.Eventually(t, func() bool {
			conn, err := amqp091.Dial(b.url)
			return err == nil && conn.Close() == nil
		}, patience, 200*time.Millisecond)
	}
	b.start()
	return b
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
