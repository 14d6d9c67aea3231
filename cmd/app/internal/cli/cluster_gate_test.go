//go:build gate

package cli_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestConfirmMovesTheOutboxToTheClusterThatDoctorNames(t *testing.T) {
	t.Parallel()
	_, dsn := testkit.MigratedDatabase(t)
	confirm := func(args ...string) int {
		return run(t, command(t, millrace, []string{"MILLRACE_DATABASE_URL=" + dsn}, append([]string{"outbox", "confirm"}, args...)...)).code
	}
	doctor := func() string {
		return run(t, command(t, millrace, append(kafkaEnvironment(t), "MILLRACE_DATABASE_URL="+dsn), "doctor", "--timeout", "1m")).stdout
	}
	require.Equal(t, 2, confirm("--cluster", "former", "--topic", "orders"))
	require.Equal(t, 0, confirm("--cluster", "former", "--dry-run"))
	require.Equal(t, 0, confirm("--cluster", "former"))
	require.Equal(t, 6, confirm("--cluster", "former"))

	metadata, err := testkit.Admin(t).BrokerMetadata(t.Context())
	require.NoError(t, err)
	require.Contains(t, doctor(), "millrace outbox confirm --cluster "+metadata.Cluster)
	require.Equal(t, 0, confirm("--cluster", metadata.Cluster))
	require.NotContains(t, doctor(), "outbox confirm --cluster")
}

func TestDevLetsItsOwnDatabaseChangeBetweenItsOwnBrokers(t *testing.T) {
	t.Parallel()
	dir := testkit.StateDir(t)
	for range 2 { // a stored cluster would make the second command exit with 6
		done := run(t, command(t, millrace, nil, "dev", "--state-dir", dir, "--", "millrace", "outbox", "confirm", "--cluster", "earlier"))
		require.Zero(t, done.code, done.stderr)
	}
}
