//go:build full

package otel_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

func TestTheRelayOfTheMillraceCommandKeepsTheTrace(t *testing.T) {
	binary := filepath.Join(t.TempDir(), "millrace")
	out, err := exec.Command("go", "build", "-C", "..", "-o", binary, "./cmd/app").CombinedOutput()
	require.NoError(t, err, "%s", out)
	c, topic := newCollector(), testkit.Topic(t, 1)
	db, dsn := testkit.MigratedDatabase(t)
	p := newPipeline(t, db, pipeline.Config{Tracer: c.tracer, ConsumeOnly: true})
	require.NoError(t, p.Handle(testkit.Group(t), topic, nothing))
	run(t, p)
	request := c.request(t, db, p.Outbox(), topic, event.New("x", nil))

	relay := exec.Command(binary, "run")
	relay.Env = []string{"MILLRACE_DATABASE_URL=" + dsn, "MILLRACE_KAFKA_BROKERS=" + strings.Join(testkit.Kafka(t), ","), "MILLRACE_LISTEN=127.0.0.1:0"}
	relay.Stderr = t.Output()
	require.NoError(t, relay.Start())
	defer func() {
		require.NoError(t, relay.Process.Signal(os.Interrupt))
		require.EqualError(t, relay.Wait(), "exit status 130")
	}()
	processed := c.await(t, 1, "process "+topic)[0]
	require.Equal(t, request.TraceID().String(), processed.Trace)
	require.Equal(t, c.await(t, 1, "create "+topic)[0].ID, processed.Parent)
}
