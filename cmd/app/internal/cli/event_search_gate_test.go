//go:build gate

package cli_test

import (
	"bytes"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

type searchDocument struct {
	Complete bool
	Continue string
	Since    *time.Time `json:"searched_since"`
	Events   []struct {
		ID                    string `json:"event_id"`
		Type                  string `json:"event_type"`
		Version               int    `json:"aggregate_version"`
		Aggregate, State, Key string
	}
}

func (d searchDocument) ids() string {
	var ids []string
	for _, e := range d.Events {
		ids = append(ids, e.ID)
	}
	return strings.Join(ids, " ")
}

func searcher(t *testing.T, dsn string) func(line string) searchDocument {
	return func(line string) (d searchDocument) {
		t.Helper()
		operate(t, dsn)(0, strings.Fields("event search --json "+line)...).document(t, &d)
		return d
	}
}

func TestAnotherProducersFailedEventsAreFound(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, aggregate_type, aggregate_id, aggregate_version) values ('own', 'orders', 'order', 'o-1', 1);
		insert into millrace.inbox (consumer, event_id, state, topic, payload_hash) values ('archive', 'dead', 'done', 'payments', '');
		insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, record_key, due_at, headers)
		select 'billing', state, state, 'payments', '', 'k', case state when 'parked' then now() end,
		       jsonb_build_object('event_type', 'captured', 'aggregate_type', 'payment', 'aggregate_id', 'o-4711', 'aggregate_version', n::text,
		                          'tenant', 'acme', 'correlation_id', 'cart', 'causation_id', 'own', 'millrace_uuid', 'logged')
		  from unnest('{dead,parked,blocked}'::text[]) with ordinality s(state, n)`)
	do, search := operate(t, dsn), searcher(t, testkit.As(t, dsn, migrations.Operator))
	for _, line := range []string{
		"--aggregate o-4711", "--aggregate payment/o-4711", "--key k", "--tenant acme", "--type captured", "--metadata correlation_id=cart",
		"--correlation cart", "--caused-by own", "--uuid logged",
	} {
		require.ElementsMatch(t, []string{"blocked", "parked", "dead"}, strings.Fields(search(line).ids()), line)
	}
	found := search("--aggregate o-4711").Events[2]
	require.Equal(t, []any{"captured", "payment/o-4711", 1, "dead", ""}, []any{found.Type, found.Aggregate, found.Version, found.State, found.Key})
	require.Equal(t, "k", search("--tenant acme").Events[0].Key)
	require.False(t, search("--aggregate o-4711 --limit 2").Complete)
	require.Empty(t, search("--aggregate o-4711 --topic orders").Events)
	require.Equal(t, "own", search("").ids())
	require.Contains(t, do(2, "event", "search", "--aggregate", "o-2").stderr, "--contains o-2")

	withoutInbox := operate(t, testkit.As(t, dsn, migrations.Reconcile))
	require.Contains(t, withoutInbox(0, "event", "search", "--aggregate", "o-1").stdout, "events: 1")
	require.Contains(t, withoutInbox(0, "event", "search", "--tenant", "acme").stderr, "cannot search the inbox")
	withoutInbox(2, "event", "search", "--aggregate", "o-4711")
}

func TestEventsAreFoundByTheirPayload(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, payload, tenant, aggregate_type, aggregate_id, aggregate_version) values
		('a', 'orders', '{"order":"secret-4711"}', 'acme', 'order', 'o-1', 1), ('b', 'mails', 'secret-4711', null, null, null, null),
		('c', 'orders', '{}', 'acme', 'order', 'o-1', 2)`)
	deadLetter(t, db, "billing", "foreign")
	deadLetter(t, db, "billing", "a")
	testkit.Exec(t, db, "update millrace.inbox set kafka_partition = null, kafka_offset = null") // so that no topic is left to read
	do, search := operate(t, dsn), searcher(t, testkit.As(t, dsn, migrations.Operator))
	for line, want := range map[string]string{"": "b a", "--topic mails": "b", "--tenant acme": "a", "--aggregate o-1": "a", "--id b": "b", "--id c": "", "--until 1h": ""} {
		found := search("--contains secret-4711 " + line)
		require.Equal(t, want, found.ids(), line)
		require.True(t, found.Complete, line)
	}
	require.Equal(t, "foreign a", search(`--contains "n":1`).ids())
	require.Contains(t, do(0, "event", "search", "--contains", "secret-4711").stdout, "dead in billing")

	first := search("--contains secret-4711 --limit 1")
	require.Equal(t, []any{"b", false, true}, []any{first.ids(), first.Complete, first.Since != nil})
	require.Equal(t, "a", search("--contains secret-4711 --continue "+first.Continue).ids())

	for _, c := range []struct {
		done result
		want string
	}{
		{do(0, "event", "search", "--contains", "secret-4711", "--limit", "1"), "--continue " + first.Continue},
		{do(0, "event", "search", "--contains", "secret-4712"), "base64"},
		{do(0, "event", "search", "--contains", "secret-4712"), "--metadata"},
		{do(0, "event", "search", "--contains", "secret-4712", "--id", "a"), "--metadata"},
		{do(2, "event", "search", "--contains", "secret-4711", "--continue", "x"), "Copy the whole value"},
		{do(2, "event", "search", "--continue", "1"), "need --contains"},
		{operate(t, testkit.As(t, dsn, migrations.Peer))(1, "event", "search", "--contains", "secret-4711"), "may read the payloads"},
	} {
		require.Contains(t, c.done.stderr, c.want)
		require.NotContains(t, c.done.stdout+c.done.stderr, "secret")
	}
	require.Zero(t, testkit.Scan[int](t, db, "select count(*) from millrace.audit"))
}

func TestASlowSearchTakesSmallerStepsAndCanBeInterrupted(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	// The policy makes each payload as slow as a large one, so the first step times out.
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, payload)
		select 'e-' || n, 'orders', case n when 20000 then '4711' else '' end::bytea from generate_series(1, 20000) n;
		alter table millrace.outbox enable row level security;
		create policy slow on millrace.outbox using (case when current_setting('millrace.contains', true) <> '' then pg_sleep(0.01)::text = '' else true end)`)
	operator := testkit.As(t, dsn, migrations.Operator)
	require.Equal(t, "e-20000", searcher(t, operator)("--contains 4711 --limit 1 --timeout 10m").ids())

	var output bytes.Buffer
	search := command(t, millrace, []string{"MILLRACE_DATABASE_URL=" + operator}, "event", "search", "--contains", "4711", "--timeout", "10m")
	search.Stdout, search.Stderr = &output, &output
	require.NoError(t, search.Start())
	sleeping := func() bool {
		return testkit.Scan[bool](t, db, "select count(*) > 0 from pg_stat_activity where datname = current_database() and wait_event = 'PgSleep'")
	}
	testkit.Eventually(t, sleeping, time.Minute, 10*time.Millisecond)
	require.NoError(t, search.Process.Signal(os.Interrupt))
	require.Error(t, search.Wait())
	require.Equal(t, 130, search.ProcessState.ExitCode(), output.String())
	require.Regexp(t, `has read back to .* --continue \d+`, output.String())
	testkit.Eventually(t, func() bool { return !sleeping() }, time.Minute, 10*time.Millisecond)
}
