//go:build gate

package custom_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/examples/custom"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/millracetest"
	"github.com/millrace-go/millrace/outbox"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const patience = 20 * time.Second

type (
	middlewares = []message.HandlerMiddleware
	next        = message.HandlerFunc
	produced    = []*message.Message
)

// shop is a router with the chain in its documented order, and a table for effects.
type shop struct {
	t      *testing.T
	db     *sql.DB
	outbox *outbox.ContextPublisher
	source *gochannel.GoChannel
	direct *gochannel.GoChannel // what the router itself publishes to
	stop   func()
}

func open(t *testing.T, before, after middlewares, handler message.HandlerFunc) *shop {
	t.Helper()
	s := &shop{
		t: t, db: millracetest.New(t, millracetest.Config{}).DB(),
		source: gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil),
		direct: gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil),
	}
	_, err := s.db.Exec(custom.AuditTable + "; create table effect (event_id text)")
	require.NoError(t, err)
	s.outbox, err = outbox.NewContextPublisher(outbox.PublisherConfig{}, nil)
	require.NoError(t, err)
	router, err := message.NewRouter(message.RouterConfig{CloseTimeout: patience}, nil)
	require.NoError(t, err)
	router.AddMiddleware(before...)
	router.AddMiddleware(
		middleware.Drain,
		middleware.DeadLetter{DB: s.db}.Middleware,
		middleware.Retry{InitialInterval: time.Millisecond, MaxRetries: 2}.Middleware,
		middleware.Timeout(patience),
		middleware.Recoverer,
		middleware.Dedup{DB: s.db, Outbox: s.outbox}.Middleware,
	)
	router.AddMiddleware(after...)
	router.AddHandler("projection", "orders", s.source, "invoices", s.direct, handler)
	ended := make(chan error, 1)
	go func() { ended <- router.Run(context.Background()) }()
	<-router.Running()
	s.stop = func() {
		require.NoError(t, router.Close())
		require.NoError(t, <-ended)
	}
	return s
}

func (s *shop) deliver(msg *message.Message) {
	s.t.Helper()
	delivered := make(chan error, 1)
	go func() { delivered <- s.source.Publish("orders", msg) }()
	select {
	case err := <-delivered:
		require.NoError(s.t, err)
	case <-time.After(patience):
		s.t.Fatal("the message is not acknowledged")
	}
}

func (s *shop) count(query string) int {
	s.t.Helper()
	return scan[int](s.t, s.db, query)
}

func paid() *message.Message {
	return event.New("order.paid", []byte(`{}`), event.WithID("e-1"), event.Tenant("acme"))
}

// effect writes, and then fails as often as it is told to.
func effect(failures int) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		tx, _ := event.TxFromContext(msg.Context())
		if _, err := tx.ExecContext(msg.Context(), "insert into effect values ($1)", msg.Metadata[event.IDKey]); err != nil {
			return nil, err
		}
		if failures--; failures >= 0 {
			return nil, errors.New("not yet")
		}
		return nil, nil
	}
}

func TestBeforeSeesADeliveryOnceAndAfterSeesEachAttemptInItsTransaction(t *testing.T) {
	var before, after []bool // whether there was a transaction
	var attempts []*sql.Tx
	look := func(seen *[]bool) message.HandlerMiddleware {
		return func(h next) next {
			return func(msg *message.Message) (produced, error) {
				tx, ok := event.TxFromContext(msg.Context())
				if *seen = append(*seen, ok); ok {
					attempts = append(attempts, tx)
				}
				return h(msg)
			}
		}
	}
	s := open(t, middlewares{look(&before)}, middlewares{look(&after)}, effect(2))
	s.deliver(paid())
	s.deliver(paid()) // a duplicate is a delivery, and no attempt
	s.stop()
	require.Equal(t, []bool{false, false}, before)
	require.Equal(t, []bool{true, true, true}, after)
	require.NotSame(t, attempts[0], attempts[1])
	require.Equal(t, 1, s.count("select count(*) from effect"))
}

func TestTheAuditRowCommitsWithTheEffectOrNotAtAll(t *testing.T) {
	s := open(t, nil, middlewares{custom.Audit}, effect(1))
	s.deliver(paid())
	s.deliver(paid())
	s.stop()
	require.Equal(t, 1, s.count("select count(*) from audit where handler = 'projection' and event_id = 'e-1' and not replayed"))
	require.Equal(t, 1, s.count("select count(*) from audit"))

	s = open(t, nil, middlewares{custom.Audit}, effect(99))
	s.deliver(paid())
	s.stop()
	require.Zero(t, s.count("select count(*) from audit"))
	require.Equal(t, 1, s.count("select count(*) from millrace.inbox where state = 'dead'"))
}

func TestAnErrorInsideTakesTheEffectBack(t *testing.T) {
	s := open(t, nil, middlewares{func(h next) next {
		return func(msg *message.Message) (produced, error) {
			if _, err := h(msg); err != nil {
				return nil, err
			}
			return nil, event.Permanent(errors.New("against the rules"))
		}
	}}, effect(0))
	s.deliver(paid())
	s.stop()
	require.Zero(t, s.count("select count(*) from effect"))
	require.Equal(t, 1, s.count("select count(*) from millrace.inbox where state = 'dead' and attempts = 1"))
}

func TestAuditSaysWhereAnEventCameFromAndWhetherItWasReplayed(t *testing.T) {
	db := millracetest.New(t, millracetest.Config{Setup: custom.AuditTable + "; create table effect (event_id text)"}).DB()
	chain := func(h next) next {
		return middleware.DeadLetter{DB: db, Consumer: "projection"}.Middleware(
			middleware.Dedup{DB: db, Consumer: "projection"}.Middleware(custom.Audit(h)))
	}
	msg := paid()
	msg.SetContext(event.ContextWithDelivery(context.Background(), event.Delivery{Topic: "orders", Partition: 3, Offset: 7}))
	_, err := chain(effect(1))(msg)
	require.NoError(t, err)

	store, err := inbox.NewStore(db, inbox.Config{})
	require.NoError(t, err)
	require.NoError(t, store.Replay(context.Background(), "projection", "e-1", inbox.By{Actor: "ann", Reason: "mended"}))
	replays, err := inbox.NewSubscriber(db, inbox.SubscriberConfig{Consumer: "projection", PollInterval: 10 * time.Millisecond}, nil)
	require.NoError(t, err)
	messages, err := replays.Subscribe(context.Background(), "orders")
	require.NoError(t, err)
	replayed := <-messages
	_, err = chain(effect(0))(replayed)
	require.NoError(t, err)
	replayed.Ack()
	require.NoError(t, replays.Close())
	require.Equal(t, "e-1 orders/3/7 t", scan[string](t, db, "select concat_ws(' ', event_id, came_from, replayed) from audit"))
}

func TestATenantIsKnownToTheHandlerAndToPostgreSQLAndGoneAfterwards(t *testing.T) {
	var known []string
	handler := func(msg *message.Message) (produced, error) {
		tx, _ := event.TxFromContext(msg.Context())
		tenant, _ := custom.TenantFromContext(msg.Context())
		var session string
		err := tx.QueryRowContext(msg.Context(), "select current_setting('app.tenant')").Scan(&session)
		known = append(known, tenant, session)
		return nil, err
	}
	s := open(t, middlewares{custom.Tenant}, middlewares{custom.TenantSession}, handler)
	s.db.SetMaxOpenConns(1) // the handler's connection is the one that is asked below
	s.deliver(paid())
	require.Equal(t, []string{"acme", "acme"}, known)
	require.Equal(t, 1, s.count("select count(*) from (select coalesce(current_setting('app.tenant', true), '') as tenant) s where tenant = ''"))

	s.deliver(event.New("order.paid", []byte(`{}`)))
	s.stop()
	require.Len(t, known, 2, "without a tenant there is no attempt")
	require.Equal(t, 1, s.count("select count(*) from millrace.inbox where state = 'dead' and last_error like '%event has no tenant%'"))
}

func TestEventsThatAreReturnedInsideAreInTheOutboxTogetherWithTheEffect(t *testing.T) {
	var outside produced
	before := func(h next) next {
		return func(msg *message.Message) (got produced, err error) {
			outside, err = h(msg)
			return outside, err
		}
	}
	after := func(h next) next {
		return func(msg *message.Message) (got produced, err error) {
			if got, err = h(msg); err != nil {
				return nil, err
			}
			return append(got, event.New("order.seen", nil, event.WithID("e-2"))), nil
		}
	}
	s := open(t, middlewares{before}, middlewares{after}, effect(1))
	s.deliver(paid())
	s.stop()
	require.Equal(t, 1, s.count("select count(*) from millrace.outbox where event_id = 'e-2' and topic = 'invoices' and metadata->>'causation_id' = 'e-1'"))
	require.Equal(t, 1, s.count("select count(*) from millrace.outbox"))
	require.Empty(t, outside, "nothing is left for the router to publish after the commit")
}

// If your own code acknowledges an event and an outage follows, the event is not delivered again.
func TestAnAcknowledgementOfOnesOwnLosesTheEvent(t *testing.T) {
	outage := true
	down := func(h next) next {
		return func(msg *message.Message) (produced, error) {
			if outage {
				outage = false
				return nil, inbox.ErrInfrastructure
			}
			return h(msg)
		}
	}
	early := func(h next) next {
		return func(msg *message.Message) (produced, error) {
			msg.Ack()
			return h(msg)
		}
	}
	s := open(t, middlewares{early, down}, nil, effect(0))
	s.deliver(paid())
	s.stop()
	require.Zero(t, s.count("select count(*) from effect"), "lost")

	outage = true
	s = open(t, middlewares{down}, nil, effect(0))
	s.deliver(paid())
	s.stop()
	require.Equal(t, 1, s.count("select count(*) from effect"), "left to the router, it is delivered again")
}

// If Drain gets a copy of the message, it nacks the copy during a shutdown, and the router acknowledges the original.
func TestACopyHandedOnBeforeDrainIsAcknowledgedUnhandled(t *testing.T) {
	ctx, shutdown := context.WithCancel(context.Background())
	shutdown()
	handle := middleware.Drain(func(*message.Message) (produced, error) { panic("called") })
	msg := message.NewMessageWithContext(ctx, "", nil)
	_, err := handle(msg.CopyWithContext())
	require.NoError(t, err, "the router takes it for handled")
	require.False(t, nacked(msg))
	_, err = handle(msg)
	require.NoError(t, err)
	require.True(t, nacked(msg), "the message itself")
}

func nacked(msg *message.Message) bool {
	select {
	case <-msg.Nacked():
		return true
	default:
		return false
	}
}

func TestMiddlewareThatNeedsTheTransactionSaysWhereItBelongs(t *testing.T) {
	for _, m := range []message.HandlerMiddleware{custom.Audit, custom.TenantSession} {
		_, err := m(func(*message.Message) (produced, error) { panic("called") })(paid())
		require.ErrorContains(t, err, "goes after middleware.Dedup")
	}
}

func TestADeliveryIsMeasuredOnceWhateverItsAttempts(t *testing.T) {
	deliveries := custom.NewDeliveries()
	registry := prometheus.NewRegistry()
	registry.MustRegister(deliveries)
	outage := true
	s := open(t, middlewares{deliveries.Middleware, func(h next) next {
		return func(msg *message.Message) (produced, error) {
			if outage {
				outage = false
				return nil, inbox.ErrInfrastructure
			}
			return h(msg)
		}
	}}, nil, effect(2))
	s.deliver(paid())
	s.stop()
	families, err := registry.Gather()
	require.NoError(t, err)
	counts := map[string]uint64{}
	for _, metric := range families[0].GetMetric() {
		labels := ""
		for _, label := range metric.GetLabel() { // by name: handler, outcome, source
			labels += label.GetValue() + "|"
		}
		counts[labels] = metric.GetHistogram().GetSampleCount()
	}
	require.Equal(t, map[string]uint64{"projection|to be delivered again|topic|": 1, "projection|acknowledged|topic|": 1}, counts)
}

func scan[T any](t *testing.T, db *sql.DB, query string) (value T) {
	t.Helper()
	require.NoError(t, db.QueryRow(query).Scan(&value))
	return value
}
