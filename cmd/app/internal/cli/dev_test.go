package cli_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestDevRefusesAMissingCommandAndARemoteDatabaseFromTheEnvironment(t *testing.T) {
	t.Parallel()
	done := run(t, command(t, millrace, nil, "dev", "--", "./no-such-program"))
	require.Equal(t, 2, done.code)
	require.Contains(t, done.stderr, "no-such-program")

	remote := []string{"MILLRACE_DATABASE_URL=postgres://shop@db.invalid/shop", "MILLRACE_KAFKA_BROKERS=" + testkit.Kafka(t)[0]}
	done = run(t, command(t, millrace, remote, "dev", "--state-dir", t.TempDir(), "--", "true"))
	require.Equal(t, 2, done.code)
	require.Contains(t, done.stderr, "db.invalid is not on this machine")
}
