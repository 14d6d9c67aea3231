package crash

import (
	"io"
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMain(m *testing.M) {
	if encoded := os.Getenv(Variable); encoded != "" {
		os.Exit(Work(encoded, os.Stdin, os.Stdout, os.Stderr))
	}
	m.Run()
}

func TestAResultHasTheErrorOfAFailedWorker(t *testing.T) {
	s := &stage{name: "lab", dsn: "host=127.0.0.1 malformed", log: io.Discard}
	p, err := s.start(workerSpec{Role: purgeRole})
	require.NoError(t, err)
	require.NoError(t, await(t.Context(), p.exited))
	var result Result
	s.reportWorkers(&result)
	s.reportWorkers(&result)
	require.Len(t, result.Violations, 1)
	require.Contains(t, result.Violations[0], "ended by itself: exit status 1: retention: ")
}
