//go:build gate

package pipeline_test

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/pipeline"
)

func TestEventsThatOnlyAFailedAttemptHasPublishedAreReportedOnce(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		first, second, ownChain bool // whether each attempt publishes
		reports                 int
	}{
		"only the failed attempt":      {first: true, reports: 1},
		"the same in a chain":          {first: true, ownChain: true, reports: 1},
		"both attempts":                {first: true, second: true},
		"only the attempt that counts": {second: true},
		"neither":                      {},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newTeam(t)
			chain := []message.HandlerMiddleware{m.p.Middleware}
			if c.ownChain {
				chain = m.chain()
				chain[3] = middleware.Dedup{DB: m.db, Logger: m.log}.Middleware
			}
			var tried sync.Map
			m.run(func(msg *message.Message) (err error) {
				_, again := tried.LoadOrStore(msg.UUID, true)
				if !again && c.first || again && c.second {
					paid := event.New("paid", nil)
					paid.SetContext(msg.Context())
					err = m.p.Outbox().Publish("payments", paid)
				}
				if !again {
					return errors.Join(err, errors.New("the mail server is busy"))
				}
				return err
			}, chain...)
			m.write("a", "b", "c")
			m.await(m.rows, "a done, b done, c done")
			require.Equal(t, c.reports, strings.Count(m.errors(), "those events were rolled back"))
		})
	}
}

func TestAMessageThatLosesItsTransactionIsReportedOnce(t *testing.T) {
	t.Parallel()
	type key struct{}
	for reports, parent := range []func(*message.Message) context.Context{
		func(msg *message.Message) context.Context { return context.WithoutCancel(msg.Context()) },
		func(*message.Message) context.Context { return context.Background() },
	} {
		m := newTeam(t)
		m.run(nothing, m.p.Middleware, passing(func(msg *message.Message) *message.Message {
			msg.SetContext(context.WithValue(parent(msg), key{}, "trace"))
			return msg
		}))
		m.write("a", "b")
		m.await(m.rows, "a done, b done")
		require.Equal(t, reports, strings.Count(m.errors(), "has replaced the message's context"))
	}
}

func TestAnUnmovedHandlerMaySetAnyContextAndBeRetried(t *testing.T) {
	t.Parallel()
	m, local := newTeam(t), gochannel.NewGoChannel(gochannel.Config{}, nil)
	front, poisoned := inFront(t)
	router, done := message.NewDefaultRouter(watermill.NopLogger{}), make(chan bool, 1)
	router.AddMiddleware(append(front, m.p.Middleware)...)
	var attempts atomic.Int32
	router.AddConsumerHandler("mail", "orders", local, func(msg *message.Message) error {
		if msg.SetContext(context.Background()); attempts.Add(1) == 1 {
			return errors.New("the mail server is busy")
		}
		done <- true
		return nil
	})
	testkit.Run(t, router)
	require.NoError(t, local.Publish("orders", event.New("x", nil)))
	testkit.Receive(t, done)
	require.Zero(t, poisoned.Load())
	require.Empty(t, m.errors())
}

func TestAHandlerWithoutATransactionMaySetAnyContextAndBeRetried(t *testing.T) {
	t.Parallel()
	m := newTeam(t)
	front, poisoned := inFront(t)
	var attempts atomic.Int32
	m.runOwn(func(msg *message.Message) error {
		if msg.SetContext(context.Background()); attempts.Add(1) == 1 {
			return errors.New("the mail server is busy")
		}
		return nil
	}, handlers.ConsumerConfig{NoTransaction: true}, append(front, m.p.Middleware)...)
	m.write("a")
	m.await(m.rows, "a done")
	require.Zero(t, poisoned.Load())
	require.Empty(t, m.errors())
}

func TestAWatermillHandlersMistakeNamesItsRemedy(t *testing.T) {
	t.Parallel()
	const violation = "insert into invoice values (1), (1)"
	for _, driver := range []string{"postgres", "pgx"} {
		for name, c := range map[string]struct {
			remedy  string
			mistake func(context.Context, *sql.Tx) error
		}{
			"EventFromContext": {"call event.Parse(msg)", func(ctx context.Context, _ *sql.Tx) error {
				_, err := handlers.EventFromContext(ctx)
				return err
			}},
			"an ignored violation": {"ON CONFLICT", func(_ context.Context, tx *sql.Tx) error {
				_, _ = tx.Exec(violation)
				return nil
			}},
			"a statement after it": {"ON CONFLICT", func(_ context.Context, tx *sql.Tx) error {
				_, _ = tx.Exec(violation)
				_, err := tx.Exec("insert into invoice values (2)")
				return err
			}},
			"a statement during open rows": {"close the rows first", func(_ context.Context, tx *sql.Tx) error {
				rows, err := tx.Query("select generate_series(1, 3)")
				if err != nil {
					return err
				}
				defer rows.Close()
				for err == nil && rows.Next() {
					_, err = tx.Exec("insert into invoice values ($1)", 3)
				}
				return errors.Join(err, rows.Err())
			}},
		} {
			t.Run(driver+"/"+name, func(t *testing.T) {
				t.Parallel()
				_, dsn := testkit.MigratedDatabase(t)
				m := newTeamOn(t, testkit.Open(t, driver, dsn), pipeline.Config{Broker: pipeline.Postgres, ReplayInterval: time.Hour})
				testkit.Exec(t, m.db, "create table invoice (id int primary key)")
				m.runParking(func(msg *message.Message) error {
					tx, _ := event.TxFromContext(msg.Context())
					return c.mistake(msg.Context(), tx)
				}, 0)
				m.park("a")
				said := testkit.Scan[string](t, m.db, "select last_error from millrace.inbox")
				require.Contains(t, said, c.remedy)
				require.NotContains(t, said, "Dedup")
			})
		}
	}
}
