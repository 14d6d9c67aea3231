package pipeline_test

import (
	"context"
	"database/sql"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pgxtx"
	"github.com/millrace-go/millrace/pipeline"
)

var errSoldOut = errors.New("sold out")

func quickRetries() pipeline.Config {
	return pipeline.Config{
		Broker: pipeline.Postgres, ReplayInterval: 20 * time.Millisecond,
		Retry: middleware.Retry{InitialInterval: time.Millisecond, MaxInterval: time.Millisecond},
	}
}

// notify publishes a message without a context.
func notify(p *pipeline.Pipeline) error {
	return p.Publisher().Publish("notices", message.NewMessage(watermill.NewUUID(), nil))
}

func notices(t *testing.T, db *sql.DB) int {
	t.Helper()
	return testkit.Scan[int](t, db, "select count(*) from millrace.outbox where topic = 'notices'")
}

func TestAPublishWithoutAContextFailsTheTransactionAroundIt(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	s := newSenderOn(t, db, pipeline.Config{Broker: pipeline.Postgres})
	conn, err := pgx.Connect(t.Context(), dsn)
	require.NoError(t, err)
	defer conn.Close(t.Context())
	store, err := inbox.NewStore(db, inbox.Config{})
	require.NoError(t, err)
	type work = func(context.Context, *sql.Tx) error
	for name, transact := range map[string]func(work) error{
		"JoinTx": func(fn work) error { return s.JoinTx(t.Context(), fn) },
		"JoinTx in your own transaction": func(fn work) error {
			tx := testkit.Begin(t, db)
			return errors.Join(s.JoinTx(event.ContextWithTx(t.Context(), tx), fn), tx.Commit())
		},
		"pgxtx.Join": func(fn work) error {
			return pgxtx.Join(t.Context(), conn, func(ctx context.Context, _ pgx.Tx) error { return fn(ctx, nil) })
		},
		"Store.Once": func(fn work) error {
			_, err := store.Once(t.Context(), inbox.Event{Consumer: "billing", ID: "a", Delivery: event.Delivery{Topic: "orders"}}, inbox.Limits{}, fn)
			return err
		},
	} {
		for _, own := range []error{nil, errSoldOut} {
			err := transact(func(ctx context.Context, _ *sql.Tx) error {
				s.publish("notices", plain(ctx, "joined"))
				require.ErrorIs(t, notify(s.Pipeline), outbox.ErrNoTx, name)
				return own
			})
			require.ErrorIs(t, err, outbox.ErrNoTx, name)
			require.Regexp(t, "NewMessageWithContext.*IndependentTx", err.Error(), name)
			require.Equal(t, own != nil, errors.Is(err, errSoldOut), name)
			require.Zero(testkit.Promise(t), notices(t, db), name)
		}
	}
	require.Empty(t, loggedErrors(s.log), "a logger that publishes would be refused too")
	require.NoError(t, notify(s.Pipeline))
}

func TestEventsThatMustStayOutliveATransaction(t *testing.T) {
	t.Parallel()
	s := newSender(t, pipeline.Config{Broker: pipeline.Postgres})
	require.Same(t, errSoldOut, s.JoinTx(t.Context(), func(ctx context.Context, _ *sql.Tx) error {
		request := make(chan error)
		go func() { request <- notify(s.Pipeline) }()
		require.NoError(t, <-request)
		require.NoError(t, outbox.IndependentTx(ctx, s.db, func(ctx context.Context, _ *sql.Tx) error {
			return s.Publisher().Publish("notices", plain(ctx, "stays"))
		}))
		return errSoldOut
	}))
	require.Equal(testkit.Promise(t), 2, notices(t, s.db))
}

func TestAHandlerThatPublishesWithoutAContextWaitsForADeploy(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		result func(refusal error) error
		config handlers.ConsumerConfig
		text   string
		inner  func(context.Context, *sql.DB, func(context.Context, *sql.Tx) error) error // the transaction around Publish, if any
	}{
		"returns the refusal":               {result: func(refusal error) error { return refusal }},
		"hides it":                          {result: func(error) error { return nil }},
		"fails for good":                    {result: func(error) error { return event.Permanent(errSoldOut) }, text: "sold out"},
		"in a batch":                        {result: func(error) error { return nil }, config: handlers.ConsumerConfig{Batch: 10}},
		"hides the result of JoinTx":        {result: func(error) error { return nil }, inner: outbox.JoinTx},
		"hides the result of IndependentTx": {result: func(error) error { return nil }, inner: outbox.IndependentTx},
		"behind a Recoverer": {
			result: func(error) error { return nil },
			config: handlers.ConsumerConfig{Middleware: []message.HandlerMiddleware{middleware.Recoverer}},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newTeamOn(t, testkit.Migrated(t), quickRetries())
			var runs atomic.Int32
			router := m.runOwn(func(msg *message.Message) error {
				if msg.UUID != "a" {
					return nil
				}
				runs.Add(1)
				if c.inner != nil {
					return c.result(c.inner(msg.Context(), m.db, func(context.Context, *sql.Tx) error { return notify(m.p) }))
				}
				return c.result(notify(m.p))
			}, c.config, m.p.Middleware)
			m.writeKeys(m.topic, "a", "b")
			m.await(m.rows, "a parked, b done")
			require.Zero(testkit.Promise(t), notices(t, m.db))
			require.Regexp(t, "NewMessageWithContext.*IndependentTx.*"+c.text, m.lastErrors())
			require.EqualValues(t, 1, runs.Load())

			require.NoError(t, router.Close())
			m.runOwn(func(msg *message.Message) error {
				return m.p.Publisher().Publish("notices", plain(msg.Context(), "mended"))
			}, c.config, m.p.Middleware)
			m.makeDue()
			m.await(m.rows, "a done")
			require.Equal(testkit.Promise(t), 1, notices(t, m.db))
		})
	}
}

func TestAHandlersOwnErrorKeepsItsRetriesBesideARefusedPublish(t *testing.T) {
	t.Parallel()
	m := newTeamOn(t, testkit.Migrated(t), quickRetries())
	var runs atomic.Int32
	m.run(func(*message.Message) error {
		switch runs.Add(1) {
		case 1:
			_ = notify(m.p)
			return errSoldOut
		case 2:
			return errors.Join(errSoldOut, notify(m.p))
		}
		return nil
	}, m.p.Middleware)
	m.write("a")
	m.await(m.rows, "a done")
	require.Zero(testkit.Promise(t), notices(t, m.db))
}
