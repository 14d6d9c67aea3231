//go:build gate

package cli_test

import (
	"database/sql"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func parkedState(t *testing.T, db *sql.DB, id string) string {
	t.Helper()
	return testkit.Scan[string](t, db, "select state from millrace.outbox_parked where event_id = $1", id)
}

// under puts a path in front of field names.
func under(path string, names ...string) []string {
	names = slices.Clone(names)
	for n := range names {
		names[n] = path + names[n]
	}
	return append([]string{strings.TrimRight(path, ".[]")}, names...)
}

var parkedFields = []string{
	"aggregate_id", "aggregate_type", "attempts", "blocks", "due_at", "entry", "error_class", "event_id", "first_error", "followers",
	"event_type", "last_error", "owner", "parked_at", "partition_key", "paused", "position", "revision", "shard", "stage", "state", "topic", "updated_at",
}

func TestOutboxStatsCountsWaitingAndOverdueTimers(t *testing.T) {
	t.Parallel()
	db, do := outboxFixture(t)
	require.NotContains(t, do(0, "outbox", "stats").stdout, "timers")
	testkit.Exec(t, db, `insert into millrace.outbox_timer (topic, event_type, key, event_id, due_at, failures, last_error)
		values ('orders', 'timeout', 'a', 'a', now() + interval '1 h', 0, null), ('orders', 'timeout', 'b', 'b', now() - interval '1 h', 0, null),
		       ('orders', 'timeout', 'c', 'c', now() - interval '1 min', 3, 'duplicate key')`)
	var report struct {
		Timers struct {
			Waiting, Overdue, Failing int
			Oldest                    int64 `json:"oldest_overdue_ms"`
		}
	}
	do(0, "outbox", "stats", "--json").document(t, &report)
	require.Equal(t, []int{1, 2, 1}, []int{report.Timers.Waiting, report.Timers.Overdue, report.Timers.Failing})
	require.GreaterOrEqual(t, report.Timers.Oldest, int64(3_600_000))
	require.Contains(t, do(0, "outbox", "stats").stdout, "key c: duplicate key")
}

func TestAnOperatorListsAndCancelsTimers(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	do := operate(t, testkit.As(t, dsn, migrations.Operator))
	testkit.Exec(t, db, `insert into millrace.outbox_timer (topic, event_type, key, event_id, due_at, failures, last_error)
		values ('orders', 'timeout', 'a', 'a', now() + interval '1 h', 0, null), ('orders', 'timeout', 'b', 'b', now() - interval '1 h', 0, null),
		       ('orders', 'timeout', 'c', 'c', now() - interval '1 min', 3, 'duplicate key'), ('mails', 'remind', 'a', 'd', now() + interval '2 h', 0, null)`)
	listed := func(args ...string) string {
		var report struct {
			Timers []struct{ Key, State string }
		}
		do(0, slices.Concat([]string{"timers"}, args, []string{"--json"})...).document(t, &report)
		return fmt.Sprint(report.Timers)
	}
	require.Equal(t, "[{c refused} {b overdue} {a waiting} {a waiting}]", listed("list"))
	require.Equal(t, "[{b overdue}]", listed("list", "--state", "overdue"))
	require.Equal(t, "[{a waiting}]", listed("list", "--key", "a", "--type", "remind"))
	require.Contains(t, do(0, "timers", "list", "--limit", "1").stderr, "More timers match")

	do(2, "timers", "cancel", "--key", "a")
	do(2, "timers", "cancel", "--key", "", "--yes")
	do(2, "timers", "cancel", "--state", "late", "--yes")
	do(6, "timers", "cancel", "--key", "a", "--confirm", "1")
	do(5, "timers", "cancel", "3", "99")
	require.Equal(t, "[{a waiting} {a waiting}]", listed("cancel", "--key", "a", "--dry-run"))
	require.NotContains(t, do(0, "timers", "cancel", "3", "--dry-run").stdout, "Timers cancelled")
	require.Equal(t, 4, testkit.Scan[int](t, db, "select count(*) from millrace.outbox_timer"))

	do(0, "timers", "cancel", "3", "--actor", "ann", "--reason", "why")
	do(0, "timers", "cancel", "--topic", "mails", "--confirm", "1:DIGEST", "--actor", "bob")
	require.Equal(t, "[{b overdue} {a waiting}]", listed("list"))
	require.Equal(t, "ann why c, bob no reason given a", testkit.Scan[string](t, db,
		"select string_agg(concat_ws(' ', actor, reason, detail ->> 'key'), ', ' order by id) from millrace.audit where action = 'timer.cancel'"))
}

func TestOutboxStatsAndRelayStatusKeepTheirFields(t *testing.T) {
	t.Parallel()
	db, do := outboxFixture(t)
	testkit.Exec(t, db, `insert into millrace.outbox_lane (shard, topic, frontier_snapshot, frontier_position, held, reason, last_error)
		select shard, 'absent', '1:1:', 0, true, 'unavailable', 'no such topic' from millrace.outbox_shard`)
	testkit.Exec(t, db, `insert into millrace.outbox_relay (relay_id, name, lease_ms, lease_until) values (gen_random_uuid(), 'r1', 10000, millrace.clock() + interval '1 h')`)
	do(0, "outbox", "pause", "--topic", "orders", "--reason", "why", "--actor", "ann")
	heldPaused := slices.Concat(
		under("held[].", "failures", "held", "last_error", "reason", "shards", "since", "topic"),
		under("paused[].", "actor", "paused_at", "reason", "topic"))

	stats := do(0, "outbox", "stats", "--json")
	require.ElementsMatch(t, slices.Concat(heldPaused, []string{
		"blocked", "claimed", "discarded", "oldest_pending_ms", "pending", "quarantined", "retrying", "scheduled", "sent",
		"timers", "timers.waiting", "timers.overdue", "timers.failing", "timers.oldest_overdue_ms", "timers.last_error",
	}, under("oldest_ms.", "blocked", "claimed", "discarded", "pending", "quarantined", "retrying", "scheduled")), stats.names(t))
	var counts struct {
		Pending, Claimed, Retrying, Blocked, Quarantined, Scheduled, Sent, Discarded int
	}
	stats.document(t, &counts)
	require.Equal(t, []int{1, 0, 0, 2, 1, 0, 1, 0}, []int{
		counts.Pending, counts.Claimed, counts.Retrying, counts.Blocked, counts.Quarantined, counts.Scheduled, counts.Sent, counts.Discarded,
	})
	require.Regexp(t, `"sent": ?1\b`, stats.stdout)
	require.Regexp(t, `(?s)"quarantined": ?1\b.*"sent": ?null`, do(0, "outbox", "stats", "--unsent", "--json").stdout)
	table := do(0, "outbox", "stats").stdout
	for _, text := range []string{"quarantined", "no such topic", "topic orders"} {
		require.Contains(t, table, text)
	}

	status := do(0, "relay", "status", "--json")
	require.ElementsMatch(t, slices.Concat(heldPaused,
		under("relays[].", "id", "lease_remaining_ms", "live", "name", "sent_per_second", "shards_owned", "started_at"),
		under("shards[].", "claim_version", "frontier_position", "lag", "lag_at_least", "last_error", "owner", "relay_id", "sent_per_second", "shard", "suspect_tries", "takeovers"),
	), status.names(t))
	require.Contains(t, do(0, "relay", "status").stdout, "r1")
	require.Equal(t, 1, strings.Count(do(0, "relay", "status", "-o", "jsonl").stdout, "\n"))
	do(2, "relay")
	do(2, "outbox", "stats", "unexpected")
}

func TestOutboxListPagesAndShowTellsEverythingButThePayload(t *testing.T) {
	t.Parallel()
	db, do := outboxFixture(t)
	list := do(0, "outbox", "list", "--json", "--limit", "1")
	require.ElementsMatch(t, append(under("events[].", parkedFields...), "count", "next"), list.names(t))
	var page struct {
		Count  int
		Next   int64
		Events []struct {
			EventID  string `json:"event_id"`
			WaitsFor string `json:"waits_for"`
		}
	}
	list.document(t, &page)
	require.Equal(t, "head", page.Events[0].EventID)
	require.Positive(t, page.Next)
	do(0, "outbox", "list", "--json", "--state", "blocked", "--topic", "orders", "--aggregate", "order/a/1", "--error-class", "permanent", "--older-than", "1ms").document(t, &page)
	require.Equal(t, 2, page.Count)
	require.Zero(t, page.Next)
	require.Equal(t, "head", page.Events[0].WaitsFor)
	do(0, "outbox", "list", "--json", "--older-than", "1h").document(t, &page)
	require.Zero(t, page.Count)
	require.Equal(t, 3, strings.Count(do(0, "outbox", "list", "-o", "jsonl").stdout, "\n"))
	require.Contains(t, do(0, "outbox", "list").stdout, "2 wait for it")
	do(2, "outbox", "list", "--state", "sent")
	do(2, "outbox", "list", "--limit", "0")
	do(2, "outbox", "list", "--aggregate", "order")

	do(0, "outbox", "assign", "head", "--owner", "bob", "--actor", "ann", "--reason", "knows it")
	for _, args := range [][]string{{"--json"}, {}} {
		require.NotContains(t, do(0, append([]string{"outbox", "show", "head"}, args...)...).stdout, "secret")
	}
	event := []string{
		"aggregate_id", "aggregate_type", "aggregate_version", "created_at", "deliver_at", "event_id", "event_kind", "event_type", "event_version",
		"partition_key", "payload_bytes", "position", "shard", "state", "topic", "ahead", "behind",
	}
	metadata := under("metadata.", "aggregate_id", "aggregate_type", "aggregate_version", "colour", "event_id", "event_kind", "event_type", "event_version")
	show := do(0, "outbox", "show", "head", "--payload", "--json")
	require.ElementsMatch(t, slices.Concat(event, metadata, under("parked.", parkedFields...), []string{"receipt", "payload", "payload.secret"},
		under("audit[].", "action", "actor", "at", "reason"), under("audit[].detail.", "event_id", "state", "topic"),
		under("audit[].detail.differences[].", "after", "before", "field")), show.names(t))
	require.Contains(t, do(0, "outbox", "show", "head", "--payload").stdout, "secret")
	require.ElementsMatch(t, slices.Concat(event, metadata, []string{"audit", "parked"},
		under("receipt.", "attempts", "claim_version", "offset", "partition", "sent_at", "topic")), do(0, "outbox", "show", "sent", "--json").names(t))
	do(0, "outbox", "show", "pending")
	require.Contains(t, do(5, "outbox", "show", "unknown").stderr, "event unknown: no such event")
	require.Equal(t, "quarantined", parkedState(t, db, "head"))
}

func TestOutboxChangesAreAskedForAndAudited(t *testing.T) {
	t.Parallel()
	db, do := outboxFixture(t)
	type report struct {
		Count, Failed, Skipped int
	}
	changed := func(r result) (c report) {
		r.document(t, &c)
		return c
	}
	dry := do(0, "outbox", "retry", "head", "--dry-run", "--json")
	require.ElementsMatch(t, slices.Concat([]string{"action", "confirm", "count", "dry_run", "failed", "skipped"},
		under("events[].", "differences[].after", "differences[].before", "differences[].field", "differences", "error", "event_id", "state")), dry.names(t))
	require.Equal(t, report{Count: 1}, changed(dry))
	require.Equal(t, "quarantined", parkedState(t, db, "head"))
	do(0, "outbox", "retry", "head", "--reason", "mended", "--actor", "ann")
	require.Equal(t, "retrying", parkedState(t, db, "head"))
	audit := testkit.Scan[string](t, db, "select concat_ws('/', actor, action, subject, reason) from millrace.audit")
	require.Equal(t, "ann/outbox.retry/head/mended", audit)

	require.Contains(t, do(6, "outbox", "retry", "second").stderr, "it waits for event head")
	do(6, "outbox", "retry", "second", "--dry-run")
	do(6, "outbox", "retry", "sent")
	do(6, "outbox", "skip", "pending")
	do(5, "outbox", "retry", "unknown")
	require.Equal(t, report{Count: 1, Failed: 2}, changed(do(4, "outbox", "retry", "head", "second", "unknown", "--json")))

	// Picked by flags they are counted first.
	do(2, "outbox", "discard")
	do(2, "outbox", "discard", "--yes")
	do(2, "outbox", "discard", "head", "--state", "retrying", "--yes")
	require.Contains(t, do(2, "outbox", "discard", "--state", "blocked").stderr, "--dry-run")
	do(2, "outbox", "discard", "--state", "blocked", "--yes", "--confirm", "2")
	do(2, "outbox", "discard", "--state", "lost", "--yes")
	do(2, "outbox", "discard", "head", "--actor", "")
	require.Equal(t, report{Count: 2}, changed(do(0, "outbox", "discard", "--state", "blocked", "--dry-run", "--json")))
	require.Contains(t, do(6, "outbox", "discard", "--state", "blocked", "--confirm", "3").stderr, "2 would change, not 3")
	require.Equal(t, "blocked", parkedState(t, db, "second"))
	require.Equal(t, report{Count: 1, Skipped: 2}, changed(do(0, "outbox", "skip", "--topic", "orders", "--confirm", "1:DIGEST", "--json")))
	require.Equal(t, "quarantined", parkedState(t, db, "head"))
	do(0, "outbox", "discard", "--state", "blocked", "--confirm", "2:DIGEST", "--reason", "r")
	require.Equal(t, "discarded", parkedState(t, db, "third"))
	do(6, "outbox", "discard", "third")
	do(2, "outbox", "assign", "third")
	require.Equal(t, report{Count: 2}, changed(do(0, "outbox", "assign", "--state", "discarded", "--owner", "bob", "--yes", "--json")))
	do(2, "outbox", "assign", "--owner", "bob")
	do(0, "outbox", "assign", "third", "--owner", "")
}

func TestOutboxEditShowsBeforeAndAfter(t *testing.T) {
	t.Parallel()
	db, do := outboxFixture(t)
	edit := func(code int, args ...string) result { return do(code, append([]string{"outbox", "edit"}, args...)...) }
	require.Contains(t, edit(2, "head", "--destination", "elsewhere").stderr, "--reason")
	edit(2, "head", "--reason", "r")
	edit(2, "head", "--reason", "r", "--destination", "a b")
	edit(2, "head", "--reason", "r", "--metadata", "colour")
	edit(2, "head", "--reason", "r", "--metadata", "colour=blue", "--remove-metadata", "colour")
	require.Contains(t, edit(2, "head", "--reason", "r", "--metadata", "event_id=x").stderr, "identifies the event")
	dry := edit(0, "head", "--reason", "r", "--destination", "elsewhere", "--metadata", "colour=blue,green", "--remove-metadata", "event_type", "--dry-run").stdout
	for _, line := range []string{"topic: orders → elsewhere", "metadata.colour: red → blue,green", "metadata.event_type: x → -", "state: quarantined → retrying", "1 would be edited"} {
		require.Contains(t, dry, line)
	}
	require.Equal(t, "quarantined", parkedState(t, db, "head"))
	edit(0, "head", "--reason", "r", "--metadata", "colour=blue", "--retry=false")
	require.Equal(t, "quarantined", parkedState(t, db, "head"))
	edit(0, "--state", "blocked", "--reason", "r", "--metadata", "colour=blue", "--yes")
	require.Equal(t, "blocked", parkedState(t, db, "second"))
	edit(0, "head", "--reason", "r", "--destination", "elsewhere")
	require.Equal(t, "retrying", parkedState(t, db, "head"))
	require.Contains(t, do(0, "outbox", "show", "head").stdout, "elsewhere")
}

func TestOutboxPausesOnceAndResumesOnce(t *testing.T) {
	t.Parallel()
	db, do := outboxFixture(t)
	for _, of := range [][]string{{"--topic", "orders"}, {"--aggregate", "order/a/1"}} {
		pause := func(code int, action string, args ...string) result {
			return do(code, slices.Concat([]string{"outbox", action}, of, args)...)
		}
		pause(5, "resume")
		pause(0, "pause", "--dry-run")
		pause(5, "resume", "--dry-run")
		require.Equal(t, []string{"action", "aggregate_id", "aggregate_type", "dry_run", "topic"}, pause(0, "pause", "--json").names(t))
		pause(6, "pause")
		pause(6, "pause", "--dry-run")
		pause(0, "resume", "--dry-run")
		pause(0, "resume", "--reason", "over")
		pause(5, "resume")
	}
	do(2, "outbox", "pause")
	do(2, "outbox", "pause", "--topic", "orders", "--aggregate", "order/1")
	do(2, "outbox", "pause", "--aggregate", "order")
	var version, lines int
	require.NoError(t, db.QueryRowContext(t.Context(), "select version, (select count(*) from millrace.audit) from millrace.outbox_control").Scan(&version, &lines))
	require.Equal(t, []int{5, 4}, []int{version, lines})
}

func TestAnOverdueSeriesIsListedAndCanBeForgotten(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	do := operate(t, testkit.As(t, dsn, migrations.Operator))
	testkit.Exec(t, db, `insert into millrace.outbox_series (topic, event_type, key, next_at)
		values ('days', 'day.ended', 'nightly', now() - interval '3 days'), ('days', 'hour.ended', 'hourly', now()), ('other', 'x', 'nightly', now() - interval '1 day')`)
	require.Regexp(t, `(?s)nightly\W+overdue.*hourly\W+waiting`, do(0, "timers", "list").stdout)
	var report struct{ Series []struct{ Key string } }
	do(0, "timers", "list", "--state", "waiting", "--json").document(t, &report)
	require.Equal(t, []struct{ Key string }{{"hourly"}}, report.Series)
	require.Empty(t, do(0, "timers", "list", "-o", "jsonl").stdout)

	do(5, "timers", "forget", "hourly")
	do(2, "timers", "forget", "nightly")
	do(2, "timers", "forget", "", "--topic", "days")
	do(0, "timers", "forget", "nightly", "--topic", "days", "--dry-run")
	do(0, "timers", "forget", "nightly", "--topic", "days", "--actor", "ann")
	require.Equal(t, 2, testkit.Scan[int](t, db, "select count(*) from millrace.outbox_series"))
	require.Equal(t, "ann series.forget day.ended", testkit.Scan[string](t, db, "select concat_ws(' ', actor, action, detail ->> 'event_type') from millrace.audit"))
}
