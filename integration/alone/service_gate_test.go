//go:build gate

package alone_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/pipeline"
)

// ways is the number of consumers that consumeInEachWay adds.
const ways = 3

func consumeInEachWay(p *pipeline.Pipeline, sliced *atomic.Bool) error {
	return errors.Join(
		p.Consume("single", handlers.ConsumerConfig{}, deposited.On(book("single"))),
		p.Consume("batch", handlers.ConsumerConfig{Batch: 8}, deposited.On(book("batch"))),
		p.Consume("slice", handlers.ConsumerConfig{}, deposited.OnSlice(func(ctx context.Context, tx *sql.Tx, items []handlers.Item[deposit]) error {
			sliced.CompareAndSwap(false, len(items) > 1)
			for _, item := range items {
				if err := book("slice")(ctx, tx, item.Value); err != nil {
					return err
				}
			}
			return nil
		})))
}

func TestEveryFeatureWorksOnPostgres(t *testing.T) {
	for name, address := range map[string]func(*testing.T, string) string{
		"limited role": func(t *testing.T, dsn string) string {
			return testkit.As(t, dsn, migrations.Writer, migrations.Relay, migrations.Consumer)
		},
		"pooler":       func(t *testing.T, dsn string) string { return testkit.PgBouncer(t, dsn) },
		"serializable": func(_ *testing.T, dsn string) string { return dsn + "&default_transaction_isolation=serializable" },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db, dsn := newDatabase(t)
			tryEveryFeature(t, db, open(t, address(t, dsn), onPostgres))
		})
	}
}

func tryEveryFeature(t *testing.T, db *sql.DB, p *pipeline.Pipeline) {
	var sliced, mended atomic.Bool
	require.NoError(t, consumeInEachWay(p, &sliced))
	charge := func(_ context.Context, key string, _ deposit) (string, error) { return key, nil }
	require.NoError(t, p.Consume("call", handlers.ConsumerConfig{RateLimit: handlers.RateLimit{Events: 200, Per: time.Second}},
		handlers.Call(deposited, "charge", charge, func(ctx context.Context, tx *sql.Tx, d deposit, _ string) error { return book("call")(ctx, tx, d) })))
	tick := handlers.Event[deposit]{Topic: deposited.Topic, Type: "tick"}
	require.NoError(t, tick.Every(p, "yearly", "0 0 1 1 *", "UTC", func(time.Time) deposit { return deposit{N: 1} }))
	testkit.Exec(t, db, `insert into millrace.outbox_series (topic, event_type, key, ticked_until, next_at)
		values ('deposits', 'tick', 'yearly', now() - interval '2 years', now() - interval '1 year')`)
	require.NoError(t, p.Consume("tick", handlers.ConsumerConfig{}, tick.On(func(ctx context.Context, tx *sql.Tx, d deposit) error {
		if at, _ := event.DeliveryFromContext(ctx); !mended.Load() || at.Timestamp.IsZero() {
			return event.Permanent(errors.New("a bug"))
		}
		return book("tick")(ctx, tx, d)
	})))
	heard := make(chan deposit, 1000)
	require.NoError(t, p.Listen(deposited.Listen(func(_ context.Context, d deposit) error { heard <- d; return nil })))

	write(t, p, 5, 1, 12)
	require.NoError(t, p.JoinTx(t.Context(), func(ctx context.Context, _ *sql.Tx) error {
		return deposited.Schedule(ctx, p.Outbox(), "last", time.Now(), deposit{0, 13})
	}))
	testkit.Run(t, p)
	await(t, db, "exists (select from millrace.outbox_log where topic = 'deposits.dlq')")
	mended.Store(true)
	store, err := inbox.NewStore(db, inbox.Config{})
	require.NoError(t, err)
	dead := testkit.Scan[string](t, db, "select event_id from millrace.inbox where state = 'dead'")
	require.NoError(t, store.Replay(t.Context(), "tick", dead, inbox.By{Actor: "ann", Reason: "mended"}))

	const events = 5*12 + 1
	requireOnceAndInOrder(t, db, (ways+1)*events+1)
	require.True(t, sliced.Load())
	require.Zero(t, testkit.Scan[int](t, db, "select count(kafka_partition) + count(kafka_offset) from millrace.inbox"))
	require.Less(t, testkit.Scan[int](t, db, "select count(distinct xid::text) from millrace.inbox where consumer = 'tick'"), events, "skips share statements")
	for range events {
		testkit.Receive(t, heard)
	}
}

func TestTwoReadersAndRepeatedAppendsChangeNothing(t *testing.T) {
	t.Parallel()
	testkit.AsInReadme(t)
	db, dsn := newDatabase(t)
	// Each lease ends at once, so the replicas keep taking the cursors from each other.
	testkit.Exec(t, db, `create sequence takes;
		create function no_lease() returns trigger language plpgsql as $$
		begin perform nextval('public.takes') where new.owner <> old.owner; new.lease_until := null; return new; end $$;
		create trigger no_lease before insert or update on millrace.inbox_cursor for each row execute function no_lease()`)
	config := onPostgres
	config.Subscriber.CommitInterval = 200 * time.Millisecond
	var p *pipeline.Pipeline
	for range 2 {
		p = open(t, dsn+"&pool_max_conns=8", config)
		require.NoError(t, consumeInEachWay(p, new(atomic.Bool)))
		testkit.Run(t, p)
	}
	for round := range 5 {
		write(t, p, 5, 10*round+1, 10*round+10)
		await(t, db, "last_value > $1 from takes", 2*ways*(round+1))
		testkit.Exec(t, db, `select millrace.append_log(topic, event_ids, bytes, written_until, edited, millrace.anchor())
			from (select * from millrace.outbox_log order by first desc limit 1) l`)
	}
	testkit.Exec(t, db, "drop trigger no_lease on millrace.inbox_cursor")
	requireOnceAndInOrder(t, db, ways*5*50)
}

func TestAHangingKeyIsParkedAndItsTopicContinues(t *testing.T) {
	t.Parallel()
	db, dsn := newDatabase(t)
	config := onPostgres
	config.Subscriber.MaxInFlight, config.HandlerTimeout = 2, 500*time.Millisecond
	config.Retry, config.Park = middleware.Retry{MaxRetries: 1}, middleware.Park{MaxRounds: 100}
	p := open(t, dsn, config)
	var mended atomic.Bool
	require.NoError(t, p.Consume("books", handlers.ConsumerConfig{}, deposited.On(func(ctx context.Context, tx *sql.Tx, d deposit) error {
		if d.Account == 0 && !mended.Load() {
			<-ctx.Done()
		}
		return book("books")(ctx, tx, d)
	})))
	write(t, p, 1, 1, 10)
	testkit.Run(t, p)
	await(t, db, "millrace.log_end('deposits') = 10")
	require.NoError(t, p.JoinTx(t.Context(), func(ctx context.Context, _ *sql.Tx) error { return deposited.Publish(ctx, p.Outbox(), deposit{1, 1}) }))
	await(t, db, "count(*) = 1 from entry")
	mended.Store(true)
	requireOnceAndInOrder(t, db, 11)
}

type statements struct{ atomic.Int64 }

func (s *statements) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	s.Add(1)
	return ctx
}

func (*statements) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

// A slow machine only lowers the rate.
func TestTenIdleConsumersRunFewStatements(t *testing.T) {
	t.Parallel()
	db, dsn := newDatabase(t)
	traced, err := pgx.ParseConfig(dsn)
	require.NoError(t, err)
	count := &statements{}
	traced.Tracer = count
	pool := stdlib.OpenDB(*traced)
	pool.SetMaxIdleConns(10)
	t.Cleanup(func() { require.NoError(t, pool.Close()) })
	p, err := pipeline.New(pool, onPostgres, nil)
	require.NoError(t, err)
	for n := range 10 {
		require.NoError(t, p.Consume(fmt.Sprint(n), handlers.ConsumerConfig{}, deposited.On(book(fmt.Sprint(n)))))
	}
	write(t, p, 1, 1, 1)
	testkit.Run(t, p)
	requireOnceAndInOrder(t, db, 10)
	count.Store(0)
	began := time.Now()
	require.Eventually(t, func() bool { return count.Load() >= 100 }, time.Minute, 10*time.Millisecond)
	rate := float64(count.Load()) / time.Since(began).Seconds()
	t.Logf("%.1f statements a second", rate)
	require.Less(t, rate, 25.0)
}
