//go:build gate

package millracetest_test

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/millracetest"
)

func TestRollBackFirstRepeatsAChainsHandlerUnseenByOuterMiddleware(t *testing.T) {
	t.Parallel()
	kit := millracetest.New(t, millracetest.Config{RollBackFirst: true, Setup: "create table inside (id text); create table outside (id text)"})
	runOwnRouter(t, kit, func(msg *message.Message) error {
		tx, _ := event.TxFromContext(msg.Context())
		_, inside := tx.Exec("insert into inside values ($1)", msg.UUID)
		_, outside := kit.DB().Exec("insert into outside values ($1)", msg.UUID)
		return errors.Join(inside, outside)
	}, func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			produced, err := h(msg)
			if err != nil {
				t.Errorf("the chain has seen %v", err)
			}
			return produced, err
		}
	}, middleware.Dedup{DB: kit.DB()}.Middleware)

	kit.Deliver("orders", message.NewMessage("a", nil), message.NewMessage("a", nil))
	require.Equal(t, []string{"a"}, testkit.Column[string](t, kit.DB(), "select id from inside"))
	require.Equal(t, []string{"a", "a"}, testkit.Column[string](t, kit.DB(), "select id from outside"))
}

func TestAdvanceTakesAChainThroughItsRoundsAlsoAfterARestart(t *testing.T) {
	t.Parallel()
	kit := millracetest.New(t, millracetest.Config{})
	var attempts atomic.Int32
	start := func() (stop func()) {
		return runOwnRouter(t, kit, func(*message.Message) error {
			attempts.Add(1)
			return errors.New("no credit")
		}, middleware.DeadLetter{DB: kit.DB(), Park: middleware.Park{MaxRounds: 2, MinDelay: time.Hour, MaxDelay: time.Hour}}.Middleware,
			middleware.Dedup{DB: kit.DB()}.Middleware)
	}
	start()()
	start()
	kit.Deliver("orders", message.NewMessage("a", nil))
	require.EqualValues(t, 1, attempts.Load())
	kit.Advance(3 * time.Hour)
	require.EqualValues(t, 3, attempts.Load())
	dead := kit.DeadLetters()
	require.Len(t, dead, 1)
	require.Equal(t, "orders.billing", dead[0].Consumer)
}

func TestARestartedRouterContinuesAfterItsAcknowledgedEvents(t *testing.T) {
	t.Parallel()
	kit := millracetest.New(t, millracetest.Config{})
	var deliveries atomic.Int32
	count := func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			deliveries.Add(1)
			return h(msg)
		}
	}
	for _, id := range []string{"a", "b"} {
		stop := runOwnRouter(t, kit, func(*message.Message) error { return nil }, count, middleware.Dedup{DB: kit.DB()}.Middleware)
		kit.Deliver("orders", message.NewMessage(id, nil))
		stop()
	}
	require.EqualValues(t, 2, deliveries.Load())
}

func TestMiddlewareParksForADayOfTheKitsClock(t *testing.T) {
	t.Parallel()
	kit := millracetest.New(t, millracetest.Config{RollBackFirst: true, Setup: "create table invoice (id text)"})
	billing, err := kit.SubscriberWith("orders.billing", handlers.ConsumerConfig{
		Retry: &middleware.Retry{MaxRetries: 1, InitialInterval: time.Hour, MaxInterval: time.Hour},
		Park:  &middleware.Park{MinDelay: 5 * time.Hour, MaxDelay: 5 * time.Hour},
	})
	require.NoError(t, err)
	router, handled := message.NewDefaultRouter(nil), atomic.Int32{}
	router.AddMiddleware(kit.Middleware)
	router.AddConsumerHandler("bill", "orders", billing, func(msg *message.Message) error {
		if msg.UUID == "a" {
			return errors.New("no credit")
		}
		handled.Add(1)
		tx, _ := event.TxFromContext(msg.Context())
		_, err := tx.Exec("insert into invoice values ($1)", msg.UUID)
		return err
	})
	testkit.Run(t, router)

	kit.Deliver("orders", message.NewMessage("a", nil), message.NewMessage("b", nil))
	require.EqualValues(t, 2, handled.Load())
	require.Equal(t, []string{"b"}, testkit.Column[string](t, kit.DB(), "select id from invoice"))
	kit.Advance(24 * time.Hour)
	require.Empty(t, kit.DeadLetters())
	kit.Advance(7 * time.Hour)
	require.Len(t, kit.DeadLetters(), 1)
}

func TestAPanicThatIsStillParkedUnderMiddlewareFailsTheTest(t *testing.T) {
	t.Parallel()
	panics := func(*message.Message) error { panic("no customer") }
	said := func(handler message.NoPublishHandlerFunc, then func(*millracetest.Kit)) string {
		return failure(millracetest.Config{}, func(kit *millracetest.Kit) {
			defer runOwnRouter(t, kit, handler, kit.Middleware)()
			kit.Deliver("orders", message.NewMessage("a", nil))
			then(kit)
		})
	}
	ends := func(*millracetest.Kit) {}
	require.Regexp(t, `parked event "a" after a panic.*no customer`, said(panics, ends))
	require.Empty(t, said(panics, func(kit *millracetest.Kit) { kit.DeadLetters() }))
	require.Empty(t, said(func(*message.Message) error { return errors.New("no credit") }, ends))
}

func TestAPanicThatIsStillParkedForATimeFailsTheTest(t *testing.T) {
	t.Parallel()
	park := middleware.Park{For: time.Hour}
	said := func(shared middleware.Park, own *middleware.Park) string {
		var config millracetest.Config
		config.Router.Park = shared
		return failure(config, func(kit *millracetest.Kit) {
			route := handlers.Route{Topic: "orders", Handler: func(*message.Message) error { panic("no customer") }}
			require.NoError(t, kit.Consume("billing", handlers.ConsumerConfig{Park: own}, route))
			kit.Deliver("orders", event.New("placed", nil, event.WithID("a")))
		})
	}
	require.Regexp(t, `parked event "a" after a panic.*no customer`, said(park, nil))
	require.Regexp(t, `parked event "a" after a panic.*no customer`, said(middleware.Park{}, &park))
}
