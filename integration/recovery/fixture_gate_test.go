//go:build gate

package recovery_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

const patience = 2 * time.Minute

// roundTrips is about how many a parked job takes from the outbox to its effect.
const roundTrips = 12

// publishSQL writes any number of jobs in one round trip, so that a writer that has fallen behind soon catches up.
const publishSQL = `select millrace.publish($1, 'queued', jsonb_build_object('Key', n % $2::int, 'N', n), 'customer', (n % $2::int)::text)
	from generate_series($3::int, $4::int) n`

var errDown = errors.New("HTTP 503")

// job is the N-th of its service.
type job struct{ Key, N int }

// service is a database with a writer and a consumer.
type service struct {
	t        testing.TB
	db       *sql.DB
	dsn      string        // of the consumer's processes
	workTime time.Duration // of a handler or a call
	config   pipeline.Config
	consumer string
	queued   handlers.Event[job]

	fixedRate bool         // the writer keeps its rate however slow the machine is
	delay     atomic.Int64 // nanoseconds by which now is behind

	written  atomic.Int64
	failure  atomic.Pointer[error] // of all work; nil while that succeeds
	failures atomic.Int64
}

var brokers = map[string]pipeline.Broker{"Kafka": "", "PostgreSQL": pipeline.Postgres}

func newService(t testing.TB, broker pipeline.Broker) *service {
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, `create table effect (seq int generated always as identity, key int, n int, pid int, at timestamptz default clock_timestamp());
		grant all on effect to public`)
	s := &service{
		t: t, db: db, dsn: dsn, consumer: "worker",
		config: pipeline.Config{Broker: broker, NoDeadLetterRecords: true},
		queued: handlers.Event[job]{Topic: "jobs", Type: "queued", Aggregate: "customer", AggregateID: func(j job) string { return fmt.Sprint(j.Key) }},
	}
	if broker != pipeline.Postgres {
		s.config.Brokers, s.queued.Topic, s.consumer = testkit.Kafka(t), testkit.Topic(t, 6), testkit.Group(t)
	}
	return s
}

// start starts a process of the consumer.
func (s *service) start(config handlers.ConsumerConfig, route handlers.Route) (stop func()) {
	p, err := pipeline.Open(s.t.Context(), s.dsn, s.config, watermill.NopLogger{})
	require.NoError(s.t, err)
	s.t.Cleanup(func() { require.NoError(s.t, p.Close()) })
	require.NoError(s.t, p.Consume(s.consumer, config, route))
	return testkit.Run(s.t, p)
}

func (s *service) work(ctx context.Context) error {
	if failure := s.failure.Load(); failure != nil {
		s.failures.Add(1)
		return *failure
	}
	return backoff.Sleep(ctx, s.workTime)
}

// fail makes all work fail until repair is called.
func (s *service) fail(err error) (repair func()) {
	s.failure.Store(&err)
	return func() { s.failure.Store(nil) }
}

func (s *service) handler() handlers.Route {
	return s.queued.On(func(ctx context.Context, tx *sql.Tx, j job) error {
		if err := s.work(ctx); err != nil {
			return err
		}
		return book(ctx, tx, j, struct{}{})
	})
}

func (s *service) call() handlers.Route {
	return handlers.Call(s.queued, "send", func(ctx context.Context, _ string, _ job) (struct{}, error) { return struct{}{}, s.work(ctx) }, book)
}

func book(ctx context.Context, tx *sql.Tx, j job, _ struct{}) error {
	_, err := tx.ExecContext(ctx, "insert into effect (key, n, pid) values ($1, $2, $3)", j.Key, j.N, os.Getpid())
	return err
}

// write waits until a first job has taken effect. It then writes at the rate until the test ends, to each key in turn.
//
// No consumer can follow a fixed rate on a machine without idle CPU. So the writer spends as many round trips on a job as a consumer
// does. If they outlast the time for a job, the rate falls. So a very slow machine slows the writer, but a slow consumer does not.
func (s *service) write(perSecond, keys int) {
	writeUpTo := func(last int) error {
		_, err := s.db.ExecContext(context.WithoutCancel(s.t.Context()), publishSQL, s.queued.Topic, keys, s.written.Load(), last)
		s.written.Store(int64(last + 1))
		return err
	}
	require.NoError(s.t, writeUpTo(0))
	s.await("the first job takes effect", patience, func() bool { return s.backlog() == 0 })
	var writing sync.WaitGroup
	//nolint:testifylint // not in the goroutine of the test
	writing.Go(func() {
		gap := time.Second / time.Duration(perSecond)
		for began, ticks := time.Now(), time.Tick(gap); s.t.Context().Err() == nil; <-ticks {
			if s.fixedRate {
				assert.NoError(s.t, writeUpTo(int(time.Since(began)/gap)))
				continue
			}
			for range roundTrips {
				assert.NoError(s.t, s.db.PingContext(context.WithoutCancel(s.t.Context())))
			}
			next := s.written.Load()
			assert.NoError(s.t, writeUpTo(int(next)))
			s.delay.Store(int64(time.Since(began) - time.Duration(next)*gap))
		}
	})
	s.t.Cleanup(writing.Wait)
}

// now is the writer's time, which advances by the same step for each job. A limit in that time allows a number of jobs.
func (s *service) now() time.Time { return time.Now().Add(-time.Duration(s.delay.Load())) }

func (s *service) count(from string, args ...any) int {
	return testkit.Scan[int](s.t, s.db, "select count(*) from "+from, args...)
}

// backlog counts the jobs that have not taken effect, wherever they wait.
func (s *service) backlog() int {
	done := s.count("effect")
	return int(s.written.Load()) - done
}

func (s *service) await(what string, limit time.Duration, holds func() bool) {
	s.t.Helper()
	var course []int
	for began := s.now(); !holds(); {
		if s.now().Sub(began) > time.Duration(len(course))*10*time.Second {
			course = append(course, s.backlog())
		}
		if s.now().Sub(began) > limit {
			require.FailNow(s.t, "not in time: "+what, "the backlog every 10 s: %v; the inbox has %v; dead letters: %v", course,
				testkit.Column[string](s.t, s.db, "select count(*) || ' ' || state from millrace.inbox group by state"), s.deadLetters())
		}
		require.NoError(s.t, backoff.Sleep(s.t.Context(), 200*time.Millisecond))
	}
}

// usualBacklog returns the backlog once that many jobs have taken effect.
func (s *service) usualBacklog(jobs int) int {
	s.await("the consumer works", patience, func() bool { return s.count("effect") >= jobs })
	return s.backlog()
}

// inWork returns how many jobs run at the writer's full rate, if each takes the given time. No consumer has a smaller backlog then.
// usualBacklog can be smaller, because a busy machine slows the writer.
func inWork(perSecond int, each time.Duration) int { return int(float64(perSecond) * each.Seconds()) }

// awaitRecovery waits until all jobs written so far have taken effect, and the backlog has at most that size.
func (s *service) awaitRecovery(size int, limit time.Duration) {
	s.t.Helper()
	began, written, peak := time.Now(), int(s.written.Load()), s.backlog()
	s.await(fmt.Sprint("the backlog returns from ", peak, " to ", size), limit, func() bool {
		return s.backlog() <= size && s.count("effect where n < $1", written) >= written
	})
	s.t.Logf("the backlog has returned from %d to %d in %s", peak, size, time.Since(began).Round(time.Second))
	s.assertNoKey("count(*) > count(distinct n)", "duplicated effects")
	assert.Empty(s.t, s.deadLetters(), "dead letters")
}

func (s *service) deadLetters() []string {
	return testkit.Column[string](s.t, s.db, "select concat(event_id, ': ', last_error) from millrace.inbox where state = 'dead'")
}

func (s *service) assertOrder() {
	s.t.Helper()
	s.assertNoKey("array_agg(n order by seq) <> array_agg(n order by n)", "effects out of order")
}

// historySQL lists the effects of a key, each with its event's way. The first stage that is out of order has the fault: the position
// belongs to the writer, the offset to the relay, the time of the inbox row to the subscriber, and the effect to the inbox.
const historySQL = `select string_agg(concat_ws(' | ', 'job ' || e.n, o.event_id, 'position ' || o.position,
		format('sent to %s/%s at %s under claim %s', r.kafka_partition, r.kafka_offset, r.sent_at::time, r.claim_version),
		format('inbox row from %s/%s at %s, sequence %s, claim %s', i.kafka_partition, i.kafka_offset, i.created_at::time, i.sequence, i.claim),
		format('effect at %s in process %s', e.at::time, e.pid)), e'\n' order by e.seq)
	from effect e
	left join millrace.outbox o on convert_from(o.payload, 'UTF8')::jsonb ->> 'N' = e.n::text
	left join millrace.outbox_receipt r using (shard, position)
	left join millrace.inbox i using (event_id)
	where e.key = $1`

// assertNoKey fails with the history of each key whose effects meet the condition.
func (s *service) assertNoKey(having, what string) {
	s.t.Helper()
	for _, key := range testkit.Column[int](s.t, s.db, "select key from effect group by key having "+having) {
		assert.Fail(testkit.Promise(s.t), fmt.Sprint("key ", key, " has ", what), testkit.Scan[string](s.t, s.db, historySQL, key))
	}
}
