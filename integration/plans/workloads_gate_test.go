//go:build gate

package plans_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/pgxtx"
	"github.com/millrace-go/millrace/pipeline"
)

const (
	small, large = 1000, 10_000 // events in the backlog
	sample       = 48           // events that are handled
	keys         = 6            // of the sent and the blocked events

	// slack is what an event may read by chance, such as in polls.
	slack = 40

	counted = "'inbox', 'inbox_key', 'inbox_call', 'external_effect'"
	analyse = "analyze millrace.inbox, millrace.inbox_key, millrace.inbox_call, millrace.external_effect;"
)

var (
	due = handlers.Event[struct{}]{Topic: "jobs", Type: "due"}

	nearlyEmpty = inboxRows("early", 20, "'done'", "null", "null") + analyse
)

// inboxRows returns a statement that inserts rows, and the keys of the parked ones. Its last arguments are expressions of the number n.
func inboxRows(prefix string, rows int, state, key, dueAt string) string {
	return fmt.Sprintf(`with made as (
		insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, payload, headers, record_key, key_hash, sequence, due_at, rounds)
		select 'worker', '%[1]s' || n, %[3]s, 'jobs', sha256('{}'), '{}', jsonb_build_object('event_id', '%[1]s' || n, 'event_type', 'due'),
		       (%[4]s)::bytea, sha256((%[4]s)::bytea), nextval('millrace.inbox_sequence'), (%[5]s)::timestamptz, case %[3]s when 'blocked' then -1 else 0 end
		  from generate_series(1, %[2]d) n returning *)
		insert into millrace.inbox_key (consumer, topic, key_hash) select consumer, topic, key_hash from made where state = 'parked';`,
		prefix, rows, state, key, dueAt)
}

func dueTomorrow(rows int) string {
	return inboxRows("backlog", rows, "'parked'", "'backlog' || n", "now() + interval '1 day'")
}

func dueAtOnce(rows int) string {
	return inboxRows("backlog", rows, "'parked'", "'backlog' || n", "now()")
}

func blocked(rows int) string {
	first := fmt.Sprintf("case when n <= %d then ", keys)
	return inboxRows("backlog", rows, first+"'parked' else 'blocked' end", fmt.Sprintf("'key' || n %% %d", keys), first+"now() end")
}

func callsOf(rows int) string {
	return fmt.Sprintf(`insert into millrace.inbox_call (consumer, event_id, deaths) select 'worker', 'backlog' || n, 0 from generate_series(1, %[1]d) n;
		insert into millrace.external_effect (consumer, event_id, step, idempotency_key, state)
		select 'worker', 'backlog' || n, 'send', n, 'begun' from generate_series(1, %[1]d) n;`, rows)
}

// workload is a backlog, and the events that are handled beside it or from it.
type workload struct {
	backlog func(rows int) string
	sends   string // the type of the sample's events; "" takes the sample from the backlog
	batch   int
	fails   bool // the first calls fail, so their events are parked and block their keys
	calls   bool
	slices  bool
}

func TestAnEventReadsNoMoreInALargeBacklog(t *testing.T) {
	t.Parallel()
	for name, w := range map[string]workload{
		"ordinary":       {backlog: dueTomorrow, sends: due.Type},
		"batches":        {backlog: dueTomorrow, sends: due.Type, batch: 8},
		"skipping":       {backlog: dueTomorrow, sends: "unrouted"},
		"failing calls":  {backlog: dueTomorrow, sends: due.Type, fails: true, calls: true},
		"parked":         {backlog: dueAtOnce},
		"parked calls":   {backlog: dueAtOnce, calls: true},
		"blocked":        {backlog: blocked},
		"blocked slices": {backlog: blocked, slices: true},
	} {
		for statistics, made := range map[string]struct{ before, after string }{
			"never analysed": {}, "analysed nearly empty": {before: nearlyEmpty}, "analysed just now": {after: analyse},
		} {
			t.Run(name+"/"+statistics, func(t *testing.T) {
				t.Parallel()
				few, _ := w.measure(t, small, made.before, made.after)
				many, where := w.measure(t, large, made.before, made.after)
				t.Logf("an event reads %d in the small backlog, and %d in the large one", few, many)
				require.LessOrEqual(t, many, 2*few+slack, `%s: see "Leave the planner one index" in CONTRIBUTING.md`, where)
			})
		}
	}
}

// measure returns how many rows and index entries an event reads, and the totals of each table and index.
func (w workload) measure(t *testing.T, rows int, before, after string) (each int, where string) {
	t.Helper()
	db, dsn := testkit.MigratedDatabase(t)
	setup := "drop function millrace.renew_statistics; alter table millrace.inbox disable trigger keep_erased, drop constraint assert_inbox;" // both slow the inserts
	for table := range strings.SplitSeq(counted, ", ") {
		setup += "alter table millrace." + strings.Trim(table, "'") + " set (autovacuum_enabled = off);"
	}
	setup += before + w.backlog(rows)
	if w.calls {
		setup += callsOf(rows)
	}
	testkit.Exec(t, db, setup+after)
	if w.sends != "" {
		testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, event_type, partition_key, payload)
			select 'sent' || n, 'jobs', $1, 'sent' || n % $2::int, '{}' from generate_series(1, $3::int) n`, w.sends, keys, sample)
	}
	// This snapshot keeps all dead index entries. Otherwise the transactions of other tests would decide how many stay.
	snapshot, err := db.BeginTx(t.Context(), &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
	require.NoError(t, err)
	testkit.Exec(t, snapshot, "select 1")

	handled := w.run(t, dsn, func() bool {
		return w.sends == "unrouted" && testkit.Scan[bool](t, db, "select exists (select from millrace.inbox_cursor where next = $1)", sample)
	})
	require.NoError(t, snapshot.Rollback())
	await(t, func() bool { // a session reports its counts when it ends
		return testkit.Scan[bool](t, db, "select count(*) = 0 from pg_stat_activity where datname = current_database() and application_name = 'measured'")
	})
	var total int
	require.NoError(t, db.QueryRowContext(t.Context(), `select coalesce(sum(n), 0), coalesce(string_agg(name || ' ' || n, ', ' order by n desc), '')
		from (select relname, relname as name, seq_tup_read as n from pg_stat_user_tables
		       union all select relname, indexrelname, idx_tup_read from pg_stat_user_indexes) r
		where n > 0 and relname in (`+counted+")").Scan(&total, &where))
	return total / max(sample, handled), where
}

// withoutSweeps cancels the searches for stranded keys and for orphans. They read all waiting events, once a minute or when a process
// starts or ends, and have tests of their own.
type withoutSweeps struct{ stranded, orphans string }

func (w withoutSweeps) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	if !strings.HasPrefix(data.SQL, w.stranded) && !strings.HasPrefix(data.SQL, w.orphans) {
		return ctx
	}
	ctx, cancel := context.WithCancel(ctx)
	cancel()
	return ctx
}

func (withoutSweeps) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

// run runs the workload's consumer until it has handled the sample, or until done. It returns how many events took effect.
func (w workload) run(t *testing.T, dsn string, done func() bool) int {
	t.Helper()
	settings, err := pgxpool.ParseConfig(dsn + "&pool_max_conns=4&application_name=measured")
	require.NoError(t, err)
	orphans, _, _ := strings.Cut(source(t, "internal/inbox/sql/orphans.sql"), "\n")
	stranded, _, _ := strings.Cut(source(t, "internal/inbox/sql/stranded.sql"), "\n")
	settings.ConnConfig.Tracer = withoutSweeps{stranded, orphans}
	pool, err := pgxpool.NewWithConfig(t.Context(), settings)
	require.NoError(t, err)
	defer pool.Close()
	db := pgxtx.OpenDB(pool)
	defer db.Close()

	var applied atomic.Int64
	config := pipeline.Config{
		Broker: pipeline.Postgres, ConsumeOnly: w.sends == "", Batch: w.batch, ReplayInterval: 100 * time.Millisecond,
		Retry: middleware.Retry{MaxRetries: middleware.NoRetries}, Park: middleware.Park{MaxRounds: 9, MinDelay: time.Millisecond},
		OnApplied: func(string, *message.Message) { applied.Add(1) },
	}
	config.Subscriber.CommitInterval = 100 * time.Millisecond
	p, err := pipeline.New(db, config, nil)
	require.NoError(t, err)
	require.NoError(t, p.Consume("worker", handlers.ConsumerConfig{NoCircuitBreaker: true}, w.route()))
	stop := testkit.Run(t, p)
	await(t, func() bool { return applied.Load() >= sample || done() })
	stop()
	return int(applied.Load())
}

func (w workload) route() handlers.Route {
	switch {
	case w.slices:
		return due.OnSlice(func(context.Context, *sql.Tx, []handlers.Item[struct{}]) error { return nil })
	case w.calls:
		var tries atomic.Int64
		return handlers.Call(due, "send", func(context.Context, string, struct{}) (bool, error) {
			if w.fails && tries.Add(1) <= keys {
				return false, errors.New("not yet")
			}
			return true, nil
		}, nil)
	}
	return due.On(func(context.Context, *sql.Tx, struct{}) error { return nil })
}

func await(t *testing.T, condition func() bool) {
	t.Helper()
	require.Eventually(t, condition, 3*time.Minute, 20*time.Millisecond)
}

func TestAPlanForATinyInboxEndsWhenTheInboxHasGrown(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, "alter table millrace.inbox set (autovacuum_enabled = off);"+nearlyEmpty)
	conn, err := db.Conn(t.Context())
	require.NoError(t, err)
	defer conn.Close()
	const lookup = "execute tried('worker', 'backlog7')"
	prepare(t, conn, "select state from {{schema}}.inbox where consumer = (select $1::text) and event_id = $2::text")
	_, err = conn.ExecContext(t.Context(), "set plan_cache_mode = force_generic_plan;"+lookup)
	require.NoError(t, err)
	testkit.Exec(t, db, dueTomorrow(small))

	workload{}.run(t, testkit.As(t, dsn, migrations.Consumer), func() bool {
		return testkit.Scan[bool](t, db, "select exists (select from pg_stats where tablename = 'inbox_key')")
	})
	testkit.NoNodeLooksAtMore(t, conn, lookup, 1)
}
