package testkit

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/service"
)

// Example stands in for a test, which runnable examples do not have. Defer Done after you create one.
type Example struct {
	testing.TB
	cleanups []func()
}

// Name is the same for every example.
func (*Example) Name() string { return "example" }

// Helper does nothing.
func (*Example) Helper() {}

// Cleanup has Done call f.
func (e *Example) Cleanup(f func()) { e.cleanups = append(e.cleanups, f) }

// Logf does nothing: an example's output is compared.
func (*Example) Logf(string, ...any) {}

// Errorf says it on stderr.
func (*Example) Errorf(f string, a ...any) { fmt.Fprintf(os.Stderr, f, a...) }

// Failed is false, because an example ends with its failure.
func (*Example) Failed() bool { return false }

// FailNow panics, which fails the example.
func (*Example) FailNow() { panic("example failed") }

// Done ends what the example has used, the last first.
func (e *Example) Done() {
	for len(e.cleanups) > 0 {
		last := len(e.cleanups) - 1
		cleanup := e.cleanups[last]
		e.cleanups = e.cleanups[:last]
		cleanup()
	}
}

// Suite is a package's tests, as TestMain runs them.
type Suite struct {
	m      *testing.M
	topics []string
}

// WithExamples gives a package's examples what "millrace dev" gives a user's copy of them: a migrated database in DATABASE_URL. If
// there are topics, KAFKA_BROKER is a broker with them. It belongs to this process, because the examples' names are not unique.
func WithExamples(m *testing.M, topics ...string) Suite { return Suite{m, topics} }

// noExample matches the patterns of -run that name only tests, or nothing. Such a run need not wait for the examples' servers.
var noExample = regexp.MustCompile(`^\^?(\$|\(?Test[^|]*(\|Test[^|]*)*)$`)

// Run runs the tests and examples, and returns the exit code.
func (s Suite) Run() int {
	flag.Parse()
	if noExample.MatchString(flag.Lookup("test.run").Value.String()) || flag.Lookup("test.list").Value.String() != "" {
		return s.m.Run()
	}
	e := &Example{}
	defer e.Done()
	_, dsn := MigratedDatabase(e)
	require.NoError(e, os.Setenv("DATABASE_URL", dsn))
	if len(s.topics) > 0 {
		broker := StartKafkaAs(e, service.KafkaConfig{}).Brokers()
		for _, topic := range s.topics {
			MakeTopic(e, broker, topic, 1)
		}
		require.NoError(e, os.Setenv("KAFKA_BROKER", broker[0]))
	}
	return s.m.Run()
}
