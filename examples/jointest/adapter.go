package jointest

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/millracetest"
	"github.com/millrace-go/millrace/outbox"
)

// Work runs statements through an ORM, by calling exec.
type Work = func(ctx context.Context, exec func(statement string) error) error

// Adapter has the functions Join and Handler of an ORM's module, for one pool.
type Adapter struct {
	Join    func(ctx context.Context, work Work) error
	Handler func(work Work) func(context.Context, *sql.Tx, int) error
}

var (
	entered = handlers.Event[int]{Topic: "entries", Type: "entered"}
	errUndo = errors.New("undo")
)

// SharesTransactions checks the behaviour that all adapters have in common. open returns the adapter for a pool.
func SharesTransactions(t *testing.T, open func(*testing.T, *sql.DB) Adapter) {
	t.Helper()
	for name, test := range map[string]func(*books){
		"an event commits and rolls back with its rows":  (*books).eventsFollowRows,
		"a nested call undoes only its own writes":       (*books).nested,
		"a deadlock is repeated":                         (*books).deadlock,
		"a handler with NoTransaction can only Join":     (*books).noTransaction,
		"a failed event leaves the rest of its batch":    (*books).batch,
		"one connection serves the ORM and the consumer": (*books).oneConnection,
		"another database is refused":                    (*books).otherDatabase,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(newBooks(t, open))
		})
	}
}

// books is a database with a table of entries, and an ORM on a pool of one connection.
type books struct {
	Adapter
	t    *testing.T
	kit  *millracetest.Kit
	pool *sql.DB
	open func(*testing.T, *sql.DB) Adapter
}

func newBooks(t *testing.T, open func(*testing.T, *sql.DB) Adapter) *books {
	t.Helper()
	kit := millracetest.New(t, millracetest.Config{Setup: "create table entries (n integer)"})
	pool := OwnPool(t, kit)
	pool.SetMaxOpenConns(1)
	return &books{open(t, pool), t, kit, pool, open}
}

// enter writes a row and its event, and returns verdict.
func (b *books) enter(n int, verdict error) Work {
	return func(ctx context.Context, exec func(string) error) error {
		return errors.Join(exec(fmt.Sprintf("insert into entries values (%d)", n)), entered.Publish(ctx, b.kit.Outbox(), n), verdict)
	}
}

// requireEntries compares both the rows and the events with want.
func (b *books) requireEntries(want ...int) {
	b.t.Helper()
	var rows string
	require.NoError(b.t, b.kit.DB().QueryRowContext(b.t.Context(), "select concat('[', string_agg(n::text, ' ' order by n), ']') from entries").Scan(&rows))
	require.Equal(b.t, fmt.Sprint(want), rows)
	var events []int
	for _, record := range b.kit.Events(entered.Topic) {
		n, err := strconv.Atoi(string(record.Message.Payload))
		require.NoError(b.t, err)
		events = append(events, n)
	}
	require.ElementsMatch(b.t, want, events)
}

// handle passes one event to a handler, in a transaction on pool.
func (b *books) handle(pool *sql.DB, handler func(context.Context, *sql.Tx, int) error) error {
	return b.through(middleware.Dedup{DB: pool, Consumer: "books"}, handler)(0)
}

func (b *books) through(dedup middleware.Dedup, handler func(context.Context, *sql.Tx, int) error) func(n int) error {
	chain := dedup.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		tx, _ := event.TxFromContext(msg.Context())
		return nil, handler(msg.Context(), tx, len(msg.Payload))
	})
	return func(n int) error {
		msg := event.New("asked", make([]byte, n))
		msg.SetContext(b.t.Context())
		_, err := chain(msg)
		return err
	}
}

// joining is a handler that has only its context, like one of cqrs.
func (a Adapter) joining(work Work) func(context.Context, *sql.Tx, int) error {
	return func(ctx context.Context, _ *sql.Tx, _ int) error { return a.Join(ctx, work) }
}

func (b *books) eventsFollowRows() {
	t := b.t
	require.NoError(t, b.Join(t.Context(), b.enter(1, nil)))
	require.ErrorIs(t, b.Join(t.Context(), b.enter(-1, errUndo)), errUndo)
	require.PanicsWithValue(t, "boom", func() { _ = b.Join(t.Context(), b.panics(-2)) })
	require.NoError(t, b.handle(b.kit.DB(), b.Handler(b.enter(2, nil))))
	require.ErrorIs(t, b.handle(b.kit.DB(), b.Handler(b.enter(-3, errUndo))), errUndo)
	require.NoError(t, b.handle(b.kit.DB(), b.joining(b.enter(3, nil))))
	require.ErrorIs(t, b.handle(b.kit.DB(), func(ctx context.Context, _ *sql.Tx, _ int) error {
		return errors.Join(b.Join(ctx, b.enter(-4, nil)), errUndo)
	}), errUndo)
	b.requireEntries(1, 2, 3)
}

func (b *books) panics(n int) Work {
	return func(ctx context.Context, exec func(string) error) error {
		require.NoError(b.t, b.enter(n, nil)(ctx, exec))
		panic("boom")
	}
}

func (b *books) nested() {
	t := b.t
	work := func(n int) Work {
		return func(ctx context.Context, exec func(string) error) error {
			require.NoError(t, b.Join(ctx, b.enter(n, nil)))
			require.ErrorIs(t, b.Join(ctx, func(ctx context.Context, _ func(string) error) error {
				return errors.Join(b.Join(ctx, b.enter(-n, nil)), errUndo)
			}), errUndo)
			require.ErrorContains(t, b.Join(ctx, func(_ context.Context, exec func(string) error) error { return exec("select 1 / 0") }), "division by zero")
			require.PanicsWithValue(t, "boom", func() { _ = b.Join(ctx, b.panics(-n)) })
			return b.enter(n+1, nil)(ctx, exec)
		}
	}
	require.NoError(t, b.Join(t.Context(), work(1)))
	require.NoError(t, b.handle(b.kit.DB(), b.Handler(work(3))))
	require.NoError(t, b.handle(b.kit.DB(), b.joining(work(5))))
	b.requireEntries(1, 2, 3, 4, 5, 6)
}

func (b *books) deadlock() {
	var runs atomic.Int32
	var locked, all sync.WaitGroup
	locked.Add(2)
	for n, orm := range []Adapter{b.Adapter, b.open(b.t, b.kit.DB())} {
		wait := sync.OnceFunc(func() { locked.Done(); locked.Wait() })
		all.Go(func() {
			assert.NoError(b.t, orm.Join(b.t.Context(), func(ctx context.Context, exec func(string) error) error {
				runs.Add(1)
				err := errors.Join(exec("set local deadlock_timeout = '20ms'"), exec(fmt.Sprintf("select pg_advisory_xact_lock(%d)", n)))
				wait()
				if err != nil {
					return err
				}
				if err := b.enter(n, nil)(ctx, exec); err != nil {
					return err
				}
				return exec(fmt.Sprintf("select pg_advisory_xact_lock(%d)", 1-n))
			}))
		})
	}
	all.Wait()
	require.Greater(b.t, runs.Load(), int32(2))
	b.requireEntries(0, 1)
}

func (b *books) noTransaction() {
	subscriber, err := b.kit.SubscriberWith("books", handlers.ConsumerConfig{NoTransaction: true})
	require.NoError(b.t, err)
	var refusal error
	runRouter(b.t, "books", subscriber, func(ctx context.Context) error {
		refusal = b.Handler(b.enter(-1, nil))(ctx, nil, 0)
		return b.Join(ctx, b.enter(1, nil))
	}, b.kit.Middleware)
	b.kit.Deliver("books", message.NewMessage("1", []byte("1")))
	require.ErrorIs(b.t, refusal, event.ErrNoTx)
	require.ErrorContains(b.t, refusal, "NoTransaction")
	b.requireEntries(1)
}

func (b *books) batch() {
	var transactions sync.Map // the event that each transaction has seen first
	var shared atomic.Bool
	dedup := middleware.Dedup{DB: b.kit.DB(), Consumer: "books", Batch: 4, BatchWait: time.Second}
	handle := b.through(dedup, func(ctx context.Context, tx *sql.Tx, n int) error {
		if first, _ := transactions.LoadOrStore(tx, n); first != n {
			shared.Store(true)
		}
		return b.Handler(func(ctx context.Context, exec func(string) error) error {
			if err := b.Join(ctx, b.enter(n, nil)); err != nil || n != 2 {
				return err
			}
			return b.enter(-n, errUndo)(ctx, exec)
		})(ctx, tx, n)
	})
	var all sync.WaitGroup
	for n := range 4 {
		all.Go(func() { assert.Equal(b.t, n == 2, handle(n) != nil, "event %d", n) })
	}
	all.Wait()
	require.True(b.t, shared.Load(), "no events shared a transaction")
	b.requireEntries(0, 1, 3)
}

func (b *books) oneConnection() {
	t := b.t
	require.NoError(t, b.handle(b.pool, b.Handler(b.enter(1, nil))))
	require.NoError(t, b.handle(b.pool, b.joining(b.enter(2, nil))))

	consumers := OwnPool(t, b.kit)
	consumers.SetMaxOpenConns(1)
	require.NoError(t, b.handle(consumers, b.Handler(func(_ context.Context, exec func(string) error) error { return exec("select 1") })))
	require.NoError(t, outbox.IndependentTx(t.Context(), b.pool, func(context.Context, *sql.Tx) error { // a request holds the ORM's pool
		return b.handle(consumers, b.joining(b.enter(3, nil)))
	}))
	b.requireEntries(1, 2, 3)
}

func (b *books) otherDatabase() {
	other := newBooks(b.t, b.open)
	insert := func(_ context.Context, exec func(string) error) error { return exec("insert into entries values (1)") }
	require.NoError(b.t, b.handle(b.kit.DB(), func(ctx context.Context, tx *sql.Tx, n int) error {
		require.ErrorContains(b.t, other.Join(ctx, insert), "another database")
		require.ErrorContains(b.t, other.Handler(insert)(ctx, tx, n), "another database")
		return b.Join(ctx, b.enter(2, nil))
	}))
	b.requireEntries(2)
	other.requireEntries()
}
