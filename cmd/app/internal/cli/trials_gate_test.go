//go:build gate

package cli_test

import (
	"bufio"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestDemoWithoutChaos(t *testing.T) {
	done := run(t, demo(t, millrace, "--chaos=false", "--relays", "1"))
	require.Zero(t, done.code, "%s\n%s", done.stdout, done.stderr)
	var report demoReport
	done.document(t, &report)
	require.True(t, report.OK)
	require.Zero(t, report.Retries+report.DeadLettered+report.WireDuplicates)
	require.Positive(t, report.RolledBack)
}

// The judgement must not be able to overlook a loss.
func TestDemoIsNotOKWhenARecordIsMissing(t *testing.T) {
	done := run(t, demo(t, millraceWithoutOneRecord))
	require.Equal(t, 3, done.code, "%s\n%s", done.stdout, done.stderr)
	var report demoReport
	done.document(t, &report)
	require.False(t, report.OK)
	require.Equal(t, 1, report.Lost)
	require.NotEmpty(t, report.Violations)
}

// Every command can inspect the data that a demo kept. Each command starts the services temporarily.
func TestCommandsWorkOnWhatADemoKept(t *testing.T) {
	dir := testkit.StateDir(t)
	inDir := func(code int, args ...string) result {
		t.Helper()
		done := run(t, command(t, millrace, nil, append(args, "--state-dir", dir)...))
		require.Equal(t, code, done.code, "%s\n%s", done.stdout, done.stderr)
		return done
	}
	kept := inDir(0, "demo", "--orders", "30", "--keep")
	require.Contains(t, kept.stdout, "events committed")
	require.NotContains(t, kept.stdout, "\x1b[", "no colours where no person looks")
	require.Contains(t, kept.stderr, "PostgreSQL: ")
	require.Contains(t, kept.stderr, "Kafka: ")
	inDir(0, "migrate", "status")
	require.NotEmpty(t, inDir(0, "consume", "--topic", "orders", "--max", "30").stdout)
	letters := inDir(0, "consume", "--topic", "orders.dlq", "--max", "1").stdout
	_, rest, found := strings.Cut(letters, `"original_event_id":"`)
	require.True(t, found, letters)
	id, _, _ := strings.Cut(rest, `"`)
	require.Contains(t, inDir(0, "dlq", "show", id).stdout, "done")
	inDir(6, "dlq", "replay", id, "--reason", "again")
	require.Contains(t, inDir(6, "outbox", "confirm", "--topic", "orders", "--partitions", "99").stderr, "not 99")
	inDir(5, "outbox", "confirm", "--topic", "ordres", "--partitions", "1")
	inDir(5, "consume", "--topic", "ordres")
	elsewhere := run(t, command(t, millrace, []string{"MILLRACE_DATABASE_URL=postgres://nobody@127.0.0.1:1/x"}, "migrate", "down", "--yes", "--state-dir", dir))
	require.Equal(t, 2, elsewhere.code, "which database is not to be guessed")
	require.Contains(t, elsewhere.stderr, "remove either --state-dir")
	// Several commands at once use the same services.
	relay := command(t, millrace, nil, "run", "--state-dir", dir, "--listen", "127.0.0.1:0")
	require.NoError(t, relay.Start())
	require.Eventually(t, func() bool {
		_, err := os.Stat(filepath.Join(dir, "running-kafka-embedded.json"))
		return err == nil
	}, time.Minute, 10*time.Millisecond)
	line := savedFile(t, `{"event_id":"beside","payload":1}`)
	require.Contains(t, inDir(6, "demo").stderr, "another command is running")
	inDir(0, "publish", "--topic", "orders", "--from", line)
	other := savedFile(t, `{"event_id":"beside","event_type":"another","payload":1}`)
	require.Contains(t, inDir(1, "publish", "--topic", "orders", "--from", other, "--json").stdout, "another type")
	require.Eventually(t, func() bool {
		return strings.Contains(inDir(0, "consume", "--topic", "orders", "--timeout", "200ms").stdout, "beside")
	}, time.Minute, 10*time.Millisecond)
	require.NoError(t, relay.Process.Signal(syscall.SIGTERM))
	require.NoError(t, relay.Wait())

	// The next one replaces all of that, and may leave a dead letter to try things on.
	left := inDir(0, "demo", "--orders", "30", "--keep", "--leave-dead", "--json")
	require.Contains(t, left.stderr, "Replacing what an earlier run kept")
	var verdict demoReport
	left.document(t, &verdict)
	require.True(t, verdict.OK)
	require.Equal(t, []int{1, 0, 0}, []int{verdict.DeadLettered, verdict.Replayed, verdict.Lost})
	var dead struct {
		DeadLetters []struct {
			EventID string `json:"event_id"`
		} `json:"dead_letters"`
	}
	inDir(0, "dlq", "list", "--json").document(t, &dead)
	require.Len(t, dead.DeadLetters, 1)
	inDir(0, "dlq", "show", dead.DeadLetters[0].EventID)
	inDir(0, "dlq", "replay", dead.DeadLetters[0].EventID, "--reason", "mended", "--dry-run")
	inDir(2, "demo", "--leave-dead")
	inDir(2, "demo", "--leave-dead", "--keep", "--chaos=false")

	// The next one begins anew, and leaves nothing.
	inDir(0, "demo", "--orders", "30")
	require.NotContains(t, inDir(0, "migrate", "status").stdout, " 0 pending")
}

// The wrong order loses an event, and the checker must report that. Otherwise its other results could not be trusted.
func TestLabReportsTheLossOfTheWrongOrder(t *testing.T) {
	t.Parallel()
	done := run(t, lab(t, "--case", "mark-before-send"))
	require.Zero(t, done.code, "%s\n%s", done.stdout, done.stderr)
	var report labReport
	done.document(t, &report)
	require.InDelta(t, 1, report.Cases[0].Observed["losses_reported"], 0)
	require.InDelta(t, 0, report.Cases[0].Observed["deliveries"], 0)
}

// The seed asks for three relays, of which only one could have the shard.
func TestLabWithOneShardSaysWhichCaseNeedsMore(t *testing.T) {
	t.Parallel()
	done := run(t, lab(t, "--case", "c2", "--seed", "3", "--shards", "1"))
	require.Zero(t, done.code, "%s\n%s", done.stdout, done.stderr)
	var report labReport
	done.document(t, &report)
	require.InDelta(t, 8, report.Cases[0].Observed["needs_shards"], 0)
}

// An interrupt stops the workers, removes their data, and says how to continue.
func TestInterruptedLabLeavesNothing(t *testing.T) {
	t.Parallel()
	_, dsn := testkit.Database(t)
	record := filepath.Join(t.TempDir(), "record.jsonl")
	cmd := command(t, millrace, append(kafkaEnvironment(t), "MILLRACE_DATABASE_URL="+dsn),
		"lab", "--case", "all", "--record", record, "--state-dir", t.TempDir())
	var said strings.Builder
	stderr, err := cmd.StderrPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	read := make(chan struct{})
	go func() {
		defer close(read)
		for lines := bufio.NewScanner(stderr); lines.Scan(); {
			said.WriteString(lines.Text() + "\n")
		}
	}()
	require.Eventually(t, func() bool {
		info, err := os.Stat(record)
		return err == nil && info.Size() > 0
	}, time.Minute, 20*time.Millisecond, "the first case ends")
	require.NoError(t, cmd.Process.Signal(syscall.SIGINT))
	<-read
	_ = cmd.Wait()
	require.Equal(t, 130, cmd.ProcessState.ExitCode(), said.String())
	require.Contains(t, said.String(), "--seed 1")
	db := testkit.Open(t, "postgres", dsn)
	require.Zero(t, testkit.Scan[int](t, db, `select count(*) from pg_namespace where nspname like 'lab\_%'`))
}
