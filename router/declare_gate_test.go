//go:build gate

package router_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/router"
)

// nosySubscriber notes which routes the database has when a subscription begins.
type nosySubscriber struct {
	message.Subscriber

	t    *testing.T
	db   *sql.DB
	seen chan string
}

func (s nosySubscriber) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	s.seen <- testkit.Scan[string](s.t, s.db, declaredRoutes)
	return s.Subscriber.Subscribe(ctx, topic)
}

func TestConsumersAreDeclaredBeforeTheySubscribe(t *testing.T) {
	t.Parallel()
	routes := []handlers.Route{
		{Topic: "orders", Type: "placed", Handler: ignore}, {Topic: "orders", Type: "paid", Handler: ignore}, {Topic: "parcels", Handler: ignore},
	}
	for name, start := range map[string]func(*testing.T, *sql.DB, router.Config){
		"router": func(t *testing.T, db *sql.DB, config router.Config) {
			r, err := router.New(db, config, nil)
			require.NoError(t, err)
			require.NoError(t, r.Consume("books", handlers.ConsumerConfig{}, routes...))
			runRouter(t, r)
		},
		"mount": func(t *testing.T, db *sql.DB, config router.Config) {
			own, err := message.NewRouter(message.RouterConfig{}, nil)
			require.NoError(t, err)
			m, err := router.Mount(own, db, config, nil)
			require.NoError(t, err)
			require.NoError(t, m.Consume("books", handlers.ConsumerConfig{}, routes...))
			ended := make(chan error, 1)
			go func() { ended <- own.Run(context.Background()) }()
			<-own.Running()
			t.Cleanup(func() { require.NoError(t, errors.Join(own.Close(), <-ended, m.Close())) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			db, dsn := testkit.MigratedDatabase(t)
			nosy := nosySubscriber{gochannel.NewGoChannel(gochannel.Config{}, nil), t, db, make(chan string, 2)}
			start(t, testkit.Open(t, "postgres", testkit.As(t, dsn, migrations.Consumer)), router.Config{
				ConsumeOnly: true, SubscriberConstructor: func(_, _ string) (message.Subscriber, error) { return nosy, nil },
			})
			require.Equal(t, "books orders {placed,paid} f, books parcels {} t", testkit.Receive(t, nosy.seen))
		})
	}
}
