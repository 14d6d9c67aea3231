package pipeline_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	wmiddleware "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/pipeline"
)

// team runs a pipeline, and a router of its own whose handler is called "bill".
type team struct {
	t           *testing.T
	db          *sql.DB
	name, topic string
	p           *pipeline.Pipeline
	log         *watermill.CaptureLoggerAdapter
	endpoints   http.Handler
}

func newTeam(t *testing.T) *team {
	t.Helper()
	return newTeamOn(t, testkit.Migrated(t), pipeline.Config{Broker: pipeline.Postgres, ReplayInterval: 20 * time.Millisecond})
}

func newTeamOn(t *testing.T, db *sql.DB, config pipeline.Config) *team {
	t.Helper()
	m := &team{t: t, db: db, name: "billing", topic: "orders", log: watermill.NewCaptureLogger()}
	var err error
	m.p, err = pipeline.New(db, config, m.log)
	require.NoError(t, err)
	m.endpoints, err = m.p.Endpoints(nil)
	require.NoError(t, err)
	testkit.Run(t, m.p)
	return m
}

func (m *team) router(handler message.NoPublishHandlerFunc, chain ...message.HandlerMiddleware) *message.Router {
	subscriber, err := m.p.Subscriber(m.name)
	require.NoError(m.t, err)
	router := message.NewDefaultRouter(watermill.NopLogger{})
	router.AddConsumerHandler("bill", m.topic, subscriber, handler).AddMiddleware(chain...)
	return router
}

func (m *team) run(handler message.NoPublishHandlerFunc, chain ...message.HandlerMiddleware) (stop func()) {
	return testkit.Run(m.t, m.router(handler, chain...))
}

func (m *team) chain() []message.HandlerMiddleware {
	return []message.HandlerMiddleware{
		middleware.DeadLetter{DB: m.db}.Middleware, wmiddleware.Retry{MaxRetries: 2}.Middleware, wmiddleware.Recoverer, middleware.Dedup{DB: m.db}.Middleware,
	}
}

// write publishes events of one key.
func (m *team) write(ids ...string) {
	require.NoError(m.t, m.p.JoinTx(m.t.Context(), func(ctx context.Context, tx *sql.Tx) (err error) {
		for _, id := range ids {
			err = errors.Join(err, m.p.Outbox().Publish(m.topic, event.InTx(ctx, event.New("x", nil, event.WithID(id), event.PartitionKey("ann")), tx)))
		}
		return err
	}))
}

func (m *team) get(path string) *httptest.ResponseRecorder {
	answer := httptest.NewRecorder()
	m.endpoints.ServeHTTP(answer, httptest.NewRequest(http.MethodGet, path, nil))
	return answer
}

func (m *team) metrics() string { return m.get("/metrics").Body.String() }

func (m *team) errors() string { return strings.Join(loggedErrors(m.log), "\n") }

func (m *team) rows() string {
	return strings.Join(testkit.Column[string](m.t, m.db, "select event_id || ' ' || state from millrace.inbox where consumer = $1 order by 1", m.name), ", ")
}

func (m *team) await(text func() string, part string) {
	m.t.Helper()
	testkit.Eventually(m.t, func() bool { return strings.Contains(text(), part) }, patience, 20*time.Millisecond, part)
}

func TestAChainDecidesTheAttemptsAndThePipelineCountsThem(t *testing.T) {
	t.Parallel()
	m := newTeam(t)
	m.run(func(msg *message.Message) error {
		if msg.UUID == "a" {
			panic("no credit")
		}
		return nil
	}, m.chain()...)
	m.write("a", "b")
	m.await(m.metrics, `millrace_consumer_applied_total{consumer="billing"} 1`)
	require.Equal(t, "a dead, b done", m.rows())
	shown := m.metrics()
	require.Contains(t, shown, `millrace_consumer_retries_total{consumer="billing",error_class="panic"} 2`)
	require.Regexp(t, `millrace_consumer_ended_total{consumer="billing",.*state="dead"} 1`, shown)
	require.Contains(t, shown, `millrace_consumer_unrecorded_acks_total{consumer="billing"} 0`)
	require.NotRegexp(t, "Recoverer|inbox rows", m.errors())
}

func TestAnAckThatBypassesTheInboxIsReportedAndBlocksNoKey(t *testing.T) {
	t.Parallel()
	m := newTeam(t)
	filter := func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			if _, waited := inbox.ReplayedFromContext(msg.Context()); msg.UUID == "a" || msg.UUID == "b" && waited {
				return nil, nil
			}
			return h(msg)
		}
	}
	m.run(func(msg *message.Message) error {
		if msg.UUID == "b" {
			return event.RetryAfter(errors.New("not yet"), time.Millisecond)
		}
		return nil
	}, slices.Insert(m.chain(), 0, filter)...)
	m.write("a", "b", "c")
	m.await(m.rows, "b dead, c done")
	require.Equal(t, "b dead, c done", m.rows())
	require.Contains(t, m.errors(), "put filters after it")
	require.Contains(t, m.metrics(), `millrace_consumer_unrecorded_acks_total{consumer="billing"} 2`)
}

func TestAHandlersOwnAckWaitsForItsCommit(t *testing.T) {
	t.Parallel()
	m := newTeam(t)
	var attempts atomic.Int32
	m.run(func(msg *message.Message) error {
		msg.Ack()
		if attempts.Add(1) == 1 {
			return inbox.ErrInfrastructure
		}
		return nil
	}, middleware.Dedup{DB: m.db}.Middleware)
	m.write("a", "b")
	m.await(m.rows, "b done")
	require.Equal(testkit.Promise(t), "a done, b done", m.rows())
	require.Contains(t, m.metrics(), `millrace_consumer_unrecorded_acks_total{consumer="billing"} 0`)
}

func TestTheNackOfACopyMakesNoDeadLetter(t *testing.T) {
	t.Parallel()
	m := newTeam(t)
	copying := func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) { return h(msg.CopyWithContext()) }
	}
	var attempts atomic.Int32
	m.run(func(msg *message.Message) error {
		switch attempts.Add(1) {
		case 1:
			return event.RetryAfter(errors.New("not yet"), time.Millisecond)
		case 2:
			msg.Nack()
		}
		return nil
	}, copying, middleware.DeadLetter{DB: m.db}.Middleware, middleware.Dedup{DB: m.db}.Middleware)
	m.write("a", "b")
	m.await(m.rows, "b done")
	require.Equal(t, "a done, b done", m.rows())
}

func TestAMistakeInAChainIsNamedAndItsEventWaits(t *testing.T) {
	t.Parallel()
	for remedy, inner := range map[string]func(*sql.DB) message.HandlerMiddleware{
		"add Recoverer": func(db *sql.DB) message.HandlerMiddleware { return middleware.Dedup{DB: db}.Middleware },
		"leave Consumer empty": func(db *sql.DB) message.HandlerMiddleware {
			return middleware.Dedup{DB: db, Consumer: "other"}.Middleware
		},
		"set the same": func(db *sql.DB) message.HandlerMiddleware {
			return middleware.DeadLetter{DB: db, Schema: "other"}.Middleware
		},
	} {
		t.Run(remedy, func(t *testing.T) {
			t.Parallel()
			m := newTeam(t)
			stop := m.run(func(*message.Message) error { panic("no credit") }, middleware.DeadLetter{DB: m.db}.Middleware, inner(m.db))
			m.write("a")
			m.await(m.errors, remedy)
			stop()
			require.Zero(t, testkit.Scan[int](t, m.db, "select count(*) from millrace.inbox"))
			m.run(nothing, m.chain()...)
			m.await(m.rows, "a done")
		})
	}
}

func TestAChainThatMisfitsItsSubscriberPoisonsNothing(t *testing.T) {
	t.Parallel()
	for setting, dedup := range map[string]middleware.Dedup{"Consumer": {Consumer: "other"}, "Schema": {Schema: "other"}} {
		t.Run(setting, func(t *testing.T) {
			t.Parallel()
			m := newTeam(t)
			dedup.DB = m.db
			var poisoned atomic.Bool
			poison, err := wmiddleware.PoisonQueueWithFilter(m.p.Outbox(), "poison", func(error) bool {
				poisoned.Store(true)
				return true
			})
			require.NoError(t, err)
			stop := m.run(nothing, poison, dedup.Middleware)
			m.write("a")
			m.await(m.errors, setting+" of Dedup")
			stop()
			m.run(nothing, m.chain()...)
			m.await(m.rows, "a done")
			require.False(testkit.Promise(t), poisoned.Load())
		})
	}
}

func TestASubscriberThatLeavesTheHandlersRowsBehindSaysSo(t *testing.T) {
	t.Parallel()
	m := newTeam(t)
	for n, name := range []string{"bill", "billing", "billing"} {
		m.name = name
		stop := m.run(nothing, m.chain()...)
		m.write(fmt.Sprint(n))
		m.await(m.rows, fmt.Sprint(n, " done"))
		stop()
		require.Equal(t, min(n, 1), strings.Count(m.errors(), `call Subscriber("bill")`))
	}
}

func TestANameHasOneHandlerForEachTopic(t *testing.T) {
	t.Parallel()
	p, err := pipeline.New(testkit.Migrated(t), pipeline.Config{Broker: pipeline.Postgres}, nil)
	require.NoError(t, err)
	defer p.Close()
	subscribe := func(name, topic string) error {
		subscriber, err := p.Subscriber(name)
		if err == nil {
			_, err = subscriber.Subscribe(t.Context(), topic)
		}
		return err
	}
	require.NoError(t, subscribe("billing", "orders"))
	require.NoError(t, subscribe("billing", "refunds"))
	require.ErrorContains(t, subscribe("billing", "orders"), "another name for each handler")
	require.ErrorContains(t, p.Handle("billing", "invoices", nothing), "is there already")
	require.NoError(t, p.Handle("shipping", "orders", nothing))
	require.ErrorContains(t, subscribe("shipping", "refunds"), "is there already")
	require.ErrorIs(t, subscribe("", "orders"), event.ErrInvalid)
	require.ErrorIs(t, subscribe("billing", "no topic"), event.ErrInvalid)
	require.NoError(t, within(t, "Close", p.Close))
	require.ErrorIs(t, subscribe("billing", "invoices"), pipeline.ErrClosed)
}

func TestHealthAndTheDeclarationFollowTheTeamsRouter(t *testing.T) {
	t.Parallel()
	m := newTeam(t)
	for _, before := range []string{"no handler has subscribed", "has ended"} {
		router := m.router(nothing, m.chain()...)
		require.ErrorContains(t, m.p.Health(t.Context()), before)
		require.Equal(t, http.StatusServiceUnavailable, m.get("/readyz").Code)
		stop := testkit.Run(t, router)
		require.Eventually(t, func() bool { return m.p.Health(t.Context()) == nil && m.get("/readyz").Code == http.StatusOK }, patience, 20*time.Millisecond)
		stopped := func() string {
			return testkit.Scan[string](t, m.db, "select stopped::text from millrace.inbox_process")
		}
		m.await(stopped, "false")
		stop()
		m.await(stopped, "true")
	}
}

func TestClosingThePipelineLetsAChainsHandlerFinish(t *testing.T) {
	t.Parallel()
	m, entered := newTeam(t), make(chan bool, 1)
	m.run(func(msg *message.Message) error {
		entered <- true
		<-event.Stopping(msg.Context())
		return msg.Context().Err()
	}, m.chain()...)
	m.write("a", "b")
	testkit.Receive(t, entered)
	require.NoError(t, m.p.Close())
	require.Equal(t, "a done", m.rows())
}
