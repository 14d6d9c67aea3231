//go:build full

package cli_test

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestDemo(t *testing.T) {
	done := run(t, demo(t, millrace))
	require.Zero(t, done.code, "%s\n%s", done.stdout, done.stderr)
	require.Equal(t, demoFields, done.names(t))
	var report demoReport
	done.document(t, &report)
	require.True(t, report.OK)
	require.Equal(t, 60, report.Orders)
	require.Equal(testkit.Promise(t), report.EventsCommitted, report.Published)
	require.Equal(testkit.Promise(t), report.EventsCommitted, report.Effects)
	require.Equal(t, report.WireDuplicates, report.DuplicatesAbsorbed)
	for _, n := range []int{report.RolledBack, report.WireDuplicates, report.Retries} {
		require.Positive(t, n)
	}
	require.Equal(t, 1, report.DeadLettered)
	require.Equal(t, 1, report.Replayed)
	require.Contains(t, done.stderr, "was killed")
}

func TestBench(t *testing.T) {
	t.Parallel() // they are idle for most of the time, to measure just that
	t.Run("reports", testBenchReports)
	left := testkit.Scan[int](t, testkit.DB(t), "select count(*) from pg_database where datname like 'millrace_bench_%'")
	require.Zero(t, left)
}

func TestADemoKeepsWhatAnotherKeptInTheDefaultDirectory(t *testing.T) {
	t.Parallel()
	dir := testkit.StateDir(t)
	require.NoError(t, os.Chmod(dir, 0o755))
	environment := []string{"TMPDIR=" + dir, "XDG_CACHE_HOME=" + dir, "HOME=" + dir}
	demo := func(args ...string) string { // only the broker is in the directory, so PostgreSQL needs no download there
		done := run(t, command(t, millrace, append(environment, "MILLRACE_DATABASE_URL="+testkit.DSN(t)),
			append([]string{"demo", "--orders", "10", "--chaos=false", "--relays", "1"}, args...)...))
		require.Zero(t, done.code, done.stderr)
		return done.stderr
	}
	kept := regexp.MustCompile(`data in (.*)`).FindStringSubmatch(demo("--keep"))
	require.NotNil(t, kept)
	require.Contains(t, demo(), "has kept data")
	require.NotEmpty(t, run(t, command(t, millrace, nil, "consume", "--topic", "orders", "--max", "1", "--state-dir", kept[1])).stdout)
}

// The test follows the steps in "retention run --help".
func TestRetentionCanBeRehearsedOnWhatADemoKept(t *testing.T) {
	t.Parallel()
	dir, archive := testkit.StateDir(t), filepath.Join(t.TempDir(), "old")
	var report struct {
		Deleted  map[string]int
		Restored int
	}
	do := func(args ...string) {
		done := run(t, command(t, millrace, []string{"MILLRACE_RETENTION_OUTBOX=1m"}, append(args, "--state-dir", dir, "--json")...))
		require.Zero(t, done.code, done.stderr)
		done.document(t, &report)
	}
	do("demo", "--orders", "10", "--chaos=false", "--relays", "1", "--keep")
	<-time.After(time.Minute) // the events must reach the shortest age that the configuration allows
	do("retention", "run", "--archive", archive, "--yes")
	require.Positive(t, report.Deleted["outbox"])
	do("retention", "restore", "--archive", archive, "--reason", "test", "--yes")
	require.Equal(t, report.Deleted["outbox"], report.Restored)
}
