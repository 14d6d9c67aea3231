//go:build gate

package cli_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestReplayOfAGroupReportsWhatBecameOfEachEvent(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	do := operate(t, dsn)
	buryMany(t, db, 50)
	var consumer billing
	consumer.run(t, db)
	replay := func(code int, args ...string) (d replayDocument) {
		t.Helper()
		do(code, append([]string{"dlq", "replay", "--json", "--reason", "mended", "--rate", "5000"}, args...)...).document(t, &d)
		return d
	}
	consumer.broken.Store(true)
	dry := replay(0, "--consumer", "billing", "--dry-run")
	require.Equal(t, 50, dry.Count)
	require.Equal(t, []inbox.ReplayPart{{Consumer: "billing", Topic: "orders", State: "dead", Count: 50}}, dry.Parts)
	do(2, "dlq", "replay", "--consumer", "billing", "--reason", "r")
	do(6, "dlq", "replay", "--topic", "absent", "--reason", "r", "--confirm", "3")
	do(0, "dlq", "replay", "--topic", "absent", "--reason", "r", "--confirm", "0")
	do(0, "dlq", "replay", "--topic", "absent", "--reason", "r", "--yes")
	do(6, "dlq", "replay", "--consumer", "billing", "--reason", "r", "--confirm", "49")
	var groups struct {
		Count  int
		Groups []inbox.Group
	}
	for range 5 {
		d := replay(4, "--consumer", "billing", "--confirm", "50")
		require.Equal(t, []int{50, 0, 50, 0, 0}, []int{d.Count, d.Replayed, d.Failed, d.Skipped, d.Remaining})
		require.Equal(t, "done", d.State)
		require.NotEmpty(t, d.ReplayID)
		require.Len(t, d.Events, 50)
		require.Equal(t, "transient", d.Events[0].Detail)
	}
	do(0, "dlq", "groups", "--json").document(t, &groups)
	require.Equal(t, 50, groups.Count)
	require.Len(t, groups.Groups, 1)
	require.Equal(t, 5, groups.Groups[0].Replays)
	d := replay(6, "--consumer", "billing", "--yes")
	require.Equal(t, []int{0, 0, 50, 50}, []int{d.Count, d.Replayed, d.Skipped, d.Quarantined})
	require.Contains(t, do(6, "dlq", "replay", "e-00", "--reason", "r").stderr, "quarantined")
	require.Equal(t, 1, replay(0, "e-00", "--dry-run", "--override", "mended").Count)

	consumer.broken.Store(false)
	d = replay(0, "--group", groups.Groups[0].Fingerprint, "--yes", "--override", "mended")
	require.Equal(t, []int{50, 50, 0, 0}, []int{d.Count, d.Replayed, d.Failed, d.Skipped})
	require.EqualValues(t, 50, consumer.handled.Load())
	require.Zero(t, replay(0, "--consumer", "billing", "--yes").Count, "nothing is dead")
	lines := strings.Split(strings.TrimSpace(do(0, "dlq", "replay", "--resume", d.ReplayID, "-o", "jsonl").stdout), "\n")
	require.Len(t, lines, 50)
}

func TestAStoppedOrInterruptedReplayGoesOn(t *testing.T) {
	db, dsn := testkit.MigratedDatabase(t)
	do := operate(t, dsn)
	buryMany(t, db, 30)
	// Interrupted while no consumer takes anything.
	var out, talk bytes.Buffer
	cmd := command(t, millrace, []string{"MILLRACE_DATABASE_URL=" + dsn}, "dlq", "replay", "--consumer", "billing", "--yes", "--reason", "r", "--json")
	cmd.Stdout, cmd.Stderr = &out, &talk
	require.NoError(t, cmd.Start())
	require.Eventually(t, func() bool {
		return testkit.Scan[int](t, db, "select count(*) from millrace.replay_event where result = 'released'") >= 3
	}, time.Minute, 5*time.Millisecond)
	require.NoError(t, cmd.Process.Signal(os.Interrupt))
	_ = cmd.Wait()
	require.Equal(t, 130, cmd.ProcessState.ExitCode(), talk.String())
	var d replayDocument
	require.NoError(t, json.Unmarshal(out.Bytes(), &d))
	require.Equal(t, 30, d.Remaining)
	require.Contains(t, talk.String(), "--resume "+d.ReplayID)

	var consumer billing
	consumer.run(t, db)
	do(2, "dlq", "replay", "--resume", d.ReplayID, "--consumer", "billing")
	do(5, "dlq", "replay", "--resume", "nonsense")
	do(0, "dlq", "replay", "--resume", d.ReplayID, "--json").document(t, &d)
	require.Equal(t, []int{30, 0}, []int{d.Replayed, d.Remaining})
	require.EqualValues(t, 30, consumer.handled.Load())

	consumer.broken.Store(true)
	for i := range 20 {
		bury(t, db, "billing", fmt.Sprintf("f-%02d", i))
	}
	do(4, "dlq", "replay", "--consumer", "billing", "--yes", "--reason", "r", "--json", "--max-error-ratio", "0.1", "--min-results", "1", "--rate", "20").document(t, &d)
	require.Equal(t, "stopped", d.State)
	require.NotEmpty(t, d.StopReason)
	require.Positive(t, d.Remaining)
	consumer.broken.Store(false)
	do(2, "dlq", "replay", "--resume", d.ReplayID)
	failed := d.Failed
	do(4, "dlq", "replay", "--resume", d.ReplayID, "--reason", "mended", "--json").document(t, &d)
	require.Equal(t, []int{20 - failed, failed, 0}, []int{d.Replayed, d.Failed, d.Remaining})
}

func TestATraceTellsTheWholeLifeOfAnEvent(t *testing.T) {
	t.Parallel()
	db, do := outboxFixture(t)
	bury(t, db, "billing", "sent")
	bury(t, db, "shipping", "foreign")
	testkit.Exec(t, db, "insert into millrace.inbox_duplicate (consumer, event_id, kind, topic, kafka_partition, kafka_offset) values ('billing', 'sent', 'duplicate', 'orders', 0, 12)")
	do(0, "dlq", "replay", "sent", "--detach", "--reason", "mended")
	do(0, "dlq", "assign", "sent", "--owner", "ann", "--reason", "on call")
	type trace struct {
		EventID string `json:"event_id"`
		Topic   string
		Steps   []struct {
			Source, What, Consumer string
			Offset                 *int64
		}
	}
	read := func(id string) (steps []string, of trace) {
		t.Helper()
		do(0, "event", "trace", id, "--json").document(t, &of)
		for _, s := range of.Steps {
			steps = append(steps, s.Source+" "+s.What)
		}
		return steps, of
	}
	steps, of := read("sent")
	require.ElementsMatch(t, []string{
		"outbox written", "kafka sent", "inbox received", "inbox dead", "inbox duplicate", "replay waiting", "operator inbox.assign",
	}, steps)
	require.Equal(t, []string{"sent", "orders"}, []string{of.EventID, of.Topic})
	for _, s := range of.Steps {
		if s.What == "sent" {
			require.EqualValues(t, 9, *s.Offset)
		}
	}
	steps, _ = read("head")
	require.Equal(t, []string{"outbox written", "outbox quarantined"}, steps)
	steps, of = read("foreign")
	require.Equal(t, []string{"inbox received", "inbox dead"}, steps)
	require.Equal(t, "orders", of.Topic)
	do(5, "event", "trace", "absent")

	var found struct {
		Count    int
		Complete bool
		Events   []struct {
			EventID string `json:"event_id"`
			State   string
		}
	}
	for want, args := range map[int][]string{
		5: {"--topic", "orders"}, 0: {"--topic", "absent"}, 1: {"--aggregate", "order/a/1", "--limit", "1"}, 2: {"--limit", "2", "--type", "x"},
	} {
		do(0, append([]string{"event", "search", "--json"}, args...)...).document(t, &found)
		require.Equal(t, want, found.Count, args)
		require.Equal(t, want == 5 || want == 0, found.Complete, args)
	}
	do(0, "event", "search", "--json", "--aggregate", "order/a/1", "--metadata", "colour=red", "--since", "1h").document(t, &found)
	require.Equal(t, 5, found.Count)
	require.Equal(t, []string{"sent", "sent"}, []string{found.Events[0].EventID, found.Events[0].State})
	do(0, "event", "search", "--json", "--until", "1h").document(t, &found)
	require.Zero(t, found.Count)
	do(0, "event", "search", "--json", "--scan", "1").document(t, &found)
	require.False(t, found.Complete, "older events were not looked at")
	for _, wrong := range [][]string{{"--since", "yesterday"}, {"--metadata", "x"}, {"--aggregate", "x"}, {"--limit", "0"}} {
		do(2, append([]string{"event", "search"}, wrong...)...)
	}
}

func TestAKilledReplayContinuesAfterItsLeaseOrWhenResumedInAPause(t *testing.T) {
	t.Run("after its lease", func(t *testing.T) { resumeKilledReplay(t, false) })
	t.Run("during a later pause", func(t *testing.T) { resumeKilledReplay(t, true) })
}

func resumeKilledReplay(t *testing.T, paused bool) {
	db, dsn := testkit.MigratedDatabase(t)
	do := operate(t, dsn)
	buryMany(t, db, 30)
	var consumer billing
	consumer.run(t, db)
	cmd := command(t, millrace, []string{"MILLRACE_DATABASE_URL=" + dsn}, "dlq", "replay", "--consumer", "billing", "--yes", "--reason", "r", "--rate", "20")
	require.NoError(t, cmd.Start())
	var id string
	require.Eventually(t, func() bool {
		err := db.QueryRowContext(t.Context(), "select replay_id from millrace.replay_event where result = 'done' limit 1").Scan(&id)
		return err == nil
	}, time.Minute, 5*time.Millisecond)
	require.NoError(t, cmd.Process.Kill())
	_ = cmd.Wait()
	require.Contains(t, do(6, "dlq", "replay", "--resume", id).stderr, "another process")
	if paused {
		do(0, "consumer", "pause", "billing")
	} else {
		testkit.Exec(t, db, "update millrace.replay set lease_until = now() - interval '1 second'")
	}
	var d replayDocument
	do(0, "dlq", "replay", "--resume", id, "--json").document(t, &d)
	require.Equal(t, []int{30, 30}, []int{d.Count, d.Replayed})
	require.EqualValues(t, 30, consumer.handled.Load())
	require.Equal(t, 1, testkit.Scan[int](t, db, "select max(replays) from millrace.inbox"), "each was released once")
}
