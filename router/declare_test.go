package router_test

import (
	"context"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/router"
)

const declaredRoutes = `select coalesce(string_agg(concat_ws(' ', consumer, topic, types, others), ', ' order by consumer, topic), '') from millrace.inbox_route`

func TestAConsumerThatIsMountedOnARunningRouterIsDeclared(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	own, m, _ := mounted(t, db)
	require.NoError(t, m.Consume("books", handlers.ConsumerConfig{}, handlers.Route{Topic: "orders", Type: "placed", Handler: ignore}))
	require.Equal(t, "books orders {placed} f", testkit.Scan[string](t, db, declaredRoutes))
	require.NoError(t, own.RunHandlers(t.Context()))
}

func TestARoleThatMayNotDeclareSaysSoAndConsumes(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	role := testkit.Open(t, "postgres", testkit.As(t, dsn, migrations.Consumer))
	name := testkit.Scan[string](t, role, "select current_user")
	testkit.Exec(t, db, "revoke all on function millrace.declare_consumers from "+name+"; revoke all on millrace.inbox_route, millrace.inbox_process from "+name+
		"; revoke all (unrouted_type, skip) on millrace.inbox from "+name)
	broker, log := gochannel.NewGoChannel(gochannel.Config{}, nil), watermill.NewCaptureLogger()
	r, err := router.New(role, router.Config{
		ConsumeOnly: true, SubscriberConstructor: func(_, _ string) (message.Subscriber, error) { return broker, nil },
	}, log)
	require.NoError(t, err)
	require.NoError(t, r.Consume("books", handlers.ConsumerConfig{}, handlers.Route{Topic: "orders", Type: "placed", Handler: ignore}))
	runRouter(t, r)
	for _, kind := range []string{"placed", "paid"} {
		msg := message.NewMessage(kind, nil)
		msg.Metadata = message.Metadata{event.IDKey: kind, event.TypeKey: kind}
		require.NoError(t, broker.Publish("orders", msg))
	}
	require.Eventually(t, func() bool {
		return testkit.Scan[int](t, db, "select count(*) from millrace.inbox where state = 'done'") == 2
	}, time.Minute, 5*time.Millisecond)
	logged := log.Captured()[watermill.ErrorLogLevel]
	require.Len(t, logged, 2)
	require.ErrorContains(t, logged[0].Err, "inbox_route", "events stop without it, unlike declare_consumers")
	require.Contains(t, logged[1].Msg, "migrate grants")
	require.ErrorContains(t, r.Health(t.Context()), "migrate grants --consumer "+name)
}

// runRouter starts a router, and closes it with the test or when stop is called.
func runRouter(t *testing.T, r *router.Router) (stop func()) {
	t.Helper()
	ended := make(chan struct{})
	var err error
	go func() {
		defer close(ended)
		err = r.Run(context.Background())
	}()
	stop = func() {
		require.NoError(t, r.Close())
		<-ended
		require.NoError(t, err)
	}
	t.Cleanup(stop)
	testkit.Await(t, r.Running(), time.Minute, "the router does not start")
	return stop
}
