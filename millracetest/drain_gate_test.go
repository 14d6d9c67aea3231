//go:build gate

package millracetest_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/millracetest"
	"github.com/millrace-go/millrace/router"
)

// task is an event that says how its handler behaves.
type task struct {
	Key   string
	Ready int64 // before this hour, the handler asks to wait
	Dies  bool
	Tells bool // the handler writes a follow-up. Few do, because relaying it gives the other handlers time to end
}

func tasks(topic, kind string) handlers.Event[task] {
	return handlers.Event[task]{Topic: topic, Type: kind, Aggregate: "task", AggregateID: func(v task) string { return v.Key }}
}

var plainTask, slicedTask, callingTask, taskDone = tasks("tasks", "plain"), tasks("tasks", "sliced"), tasks("tasks", "calling"), tasks("done", "done")

// workshop handles tasks in each way, and counts what its handlers and hooks do.
type workshop struct {
	*millracetest.Kit
	t                      *testing.T
	hour, running, applied atomic.Int64
}

func newWorkshop(t *testing.T, isolation inbox.Isolation, rollBackFirst bool) *workshop {
	w := &workshop{t: t}
	w.Kit = millracetest.New(t, millracetest.Config{RollBackFirst: rollBackFirst, Router: router.Config{
		OnApplied:  func(string, *message.Message) { w.work(); w.applied.Add(1) },
		OnDisposed: func(string, *message.Message, inbox.Disposition) { w.work() },
	}})
	handle := func(ctx context.Context, _ *sql.Tx, v task) error {
		if err := w.try(v); err != nil || !v.Tells {
			return err
		}
		return taskDone.Publish(ctx, w.Outbox(), v)
	}
	require.NoError(t, w.Consume("worker", handlers.ConsumerConfig{Isolation: isolation},
		plainTask.On(handle),
		slicedTask.OnSlice(func(ctx context.Context, tx *sql.Tx, items []handlers.Item[task]) error {
			for _, item := range items {
				if err := handle(ctx, tx, item.Value); err != nil {
					return err
				}
			}
			return nil
		}),
		handlers.Call(callingTask, "ask",
			func(_ context.Context, _ string, v task) (int, error) { return 1, w.try(v) },
			func(ctx context.Context, tx *sql.Tx, v task, _ int) error { return handle(ctx, tx, v) })))
	require.NoError(t, w.Consume("reader", handlers.ConsumerConfig{}, taskDone.On(func(context.Context, *sql.Tx, task) error { return nil })))
	return w
}

// work takes long enough for the kit to look at the inbox meanwhile.
func (w *workshop) work() {
	w.running.Add(1)
	defer w.running.Add(-1)
	_, err := w.Pool().Exec(context.Background(), "select pg_sleep(0.05)")
	assert.NoError(w.t, err)
}

func (w *workshop) try(v task) error {
	w.work()
	switch {
	case v.Ready > w.hour.Load():
		return event.RetryAfter(errors.New("not ready"), time.Hour)
	case v.Dies:
		return event.Permanent(errors.New("impossible"))
	}
	return nil
}

func (w *workshop) rows(where string) (n int) {
	require.NoError(w.t, w.DB().QueryRow("select count(*) from millrace.inbox i where "+where).Scan(&n))
	return n
}

func (w *workshop) requireRest() {
	t, running, applied := testkit.Promise(w.t), w.running.Load(), w.applied.Load()
	require.Zero(t, running, "handlers and hooks that run")
	require.Zero(t, w.rows("state = 'parked' and due_at < millrace.clock() + interval '30 minutes'"), "events that are due or claimed")
	require.Zero(t, w.rows("state = 'blocked' and not exists (select from millrace.inbox where key_hash = i.key_hash and state = 'parked')"))
	require.EqualValues(t, w.rows("state = 'done' and consumer = 'worker'")+len(w.Events("done")), applied, "calls of OnApplied for tasks and follow-ups")
}

func TestAfterDrainNothingRunsAndNothingIsDue(t *testing.T) {
	t.Parallel()
	for seed := range uint64(6) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			random := rand.New(rand.NewPCG(seed, 0))
			w := newWorkshop(t, []inbox.Isolation{inbox.ReadCommitted, inbox.RepeatableRead}[seed%2], seed%4 > 1)
			dying := map[bool]int{}
			deliver := func() {
				values := make([]task, 1+random.IntN(3))
				for i := range values {
					values[i] = task{Key: strconv.Itoa(random.IntN(2)), Ready: w.hour.Load() + random.Int64N(3), Dies: random.IntN(6) == 0}
					values[i].Tells = random.IntN(6) == 0
					dying[values[i].Dies]++
				}
				millracetest.Deliver(w.Kit, []handlers.Event[task]{plainTask, slicedTask, callingTask}[random.IntN(3)], values...)
				w.requireRest()
			}
			advance := func() {
				w.hour.Add(1)
				w.Advance(time.Hour)
				w.requireRest()
			}
			for range 10 {
				[]func(){deliver, deliver, advance}[random.IntN(3)]()
			}
			advance()
			advance()
			require.Len(t, w.DeadLetters(), dying[true])
			require.Equal(t, dying[false], w.rows("state = 'done' and consumer = 'worker'"))
		})
	}
}

func TestAdvanceEndsTheWaitOfRetryAfter(t *testing.T) {
	t.Parallel()
	kit := millracetest.New(t, millracetest.Config{})
	calls := 0
	require.NoError(t, kit.Consume("seats", handlers.ConsumerConfig{}, booked.On(func(context.Context, *sql.Tx, booking) error {
		calls++
		return event.RetryAfter(errors.New("HTTP 429"), time.Hour)
	})))
	millracetest.Deliver(kit, booked, booking{"x", "a"})
	kit.Advance(50 * time.Minute)
	require.Equal(t, 1, calls)
	kit.Advance(200 * time.Hour)
	require.Equal(t, 101, calls, "one call, and 100 rounds")
	require.Len(t, kit.DeadLetters(), 1)
}

// A day has about 500 rounds. A session of the relay costs more than a round, and so do the plans that a new clock function discards.
func TestTheRoundsOfAParkedEventNeedNoRelayAndKeepTheirPlans(t *testing.T) {
	t.Parallel()
	kit := millracetest.New(t, millracetest.Config{})
	var calls []time.Time // by the database's clock
	require.NoError(t, kit.Consume("seats", handlers.ConsumerConfig{}, booked.On(func(ctx context.Context, tx *sql.Tx, _ booking) error {
		var now time.Time
		err := tx.QueryRowContext(ctx, "select millrace.clock()").Scan(&now)
		calls = append(calls, now)
		return event.RetryAfter(errors.Join(err, io.EOF), time.Hour)
	})))
	millracetest.Deliver(kit, booked, booking{"x", "a"})
	kit.Advance(time.Minute)
	const clockVersion = "select xmin::text from pg_proc where oid = 'millrace.clock'::regproc"
	clock := testkit.Scan[string](t, kit.DB(), clockVersion)

	kit.Advance(20 * time.Hour)
	require.Greater(t, len(calls), 10)
	for n := 1; n < len(calls); n++ {
		require.GreaterOrEqual(t, calls[n].Sub(calls[n-1]), time.Hour)
	}
	require.Zero(t, testkit.Scan[int](t, kit.DB(), "select claim_version from millrace.outbox_shard"), "sessions of the relay")
	require.Equal(t, clock, testkit.Scan[string](t, kit.DB(), clockVersion))
}

func TestTheKitNamesACallWithoutAnOutcome(t *testing.T) {
	t.Parallel()
	require.Contains(t, logOf(func(kit *millracetest.Kit) {
		kit.Handle("billing", "orders", handlers.JSON(func(ctx context.Context, _ *sql.Tx, _ OrderPaid) error {
			_, err := handlers.External{DB: kit.DB()}.Do(ctx, "charge", func(context.Context, string) ([]byte, error) { return nil, io.EOF })
			return event.Permanent(err)
		}))
		kit.Deliver("orders", paid("1", event.WithID("e-1")))
		require.Len(t, kit.DeadLetters(), 1)
	}), `consumer "billing" has no outcome of the external call "charge" for event "e-1"`)
}
