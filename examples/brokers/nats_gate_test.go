//go:build gate

package brokers_test

import (
	"os/exec"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/examples/brokers/jetstream"
)

func TestSmallShopOnNATS(t *testing.T) {
	t.Parallel()
	shopSurvivesKills(t, "shop-nats", startNATS(t), 100)
}

func TestFailuresOnNATS(t *testing.T) {
	t.Parallel()
	failures(t, jetstream.NewRouter, startNATS(t))
}

func TestProgramsOnOtherBrokersBuildNoKafkaClient(t *testing.T) {
	const client = `(?i)kafka|sarama|franz-go`
	dependencies := func(packages ...string) string {
		listed, err := exec.Command("go", append([]string{"list", "-deps"}, packages...)...).Output()
		require.NoError(t, err)
		return string(listed)
	}
	require.NotRegexp(t, client, dependencies("./cmd/shop-nats", "./cmd/shop-rabbitmq", "./cmd/shop-redis", "github.com/millrace-go/millrace/retention"))
	require.Regexp(t, client, dependencies("github.com/millrace-go/millrace/pipeline"))
}

func startNATS(t *testing.T) (url string) {
	t.Helper()
	s, err := server.NewServer(&server.Options{Host: "127.0.0.1", Port: server.RANDOM_PORT, JetStream: true, StoreDir: t.TempDir(), NoSigs: true})
	require.NoError(t, err)
	s.Start()
	t.Cleanup(func() {
		s.Shutdown()
		s.WaitForShutdown()
	})
	require.True(t, s.ReadyForConnections(patience))
	return s.ClientURL()
}
