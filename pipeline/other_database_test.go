package pipeline_test

import (
	"context"
	"database/sql"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/pipeline"
)

func TestAnotherPipelinesPublisherWritesOnlyWhereItsEventsArrive(t *testing.T) {
	t.Parallel()
	alone, onKafka := pipeline.Config{Broker: pipeline.Postgres}, pipeline.Config{Brokers: testkit.Kafka(t)}
	elsewhere := httptest.NewServer(nil) // only its address is used
	t.Cleanup(elsewhere.Close)
	for name, c := range map[string]struct {
		shop, books           pipeline.Config
		sameDatabase, arrives bool
	}{
		"PostgreSQL alone":        {shop: alone, books: alone},
		"only books on Kafka":     {shop: alone, books: onKafka},
		"only the shop on Kafka":  {shop: onKafka, books: alone},
		"no common broker":        {shop: onKafka, books: pipeline.Config{Brokers: []string{elsewhere.Listener.Addr().String()}}},
		"one cluster":             {shop: onKafka, books: onKafka, arrives: true},
		"two pools on a database": {shop: alone, books: alone, sameDatabase: true, arrives: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db, dsn := testkit.MigratedDatabase(t)
			if !c.sameDatabase {
				_, dsn = testkit.MigratedDatabase(t)
			}
			shop, books := idle(t, db, c.shop), idle(t, testkit.Open(t, "postgres", testkit.As(t, dsn, migrations.Writer)), c.books)
			invoice := func(ctx context.Context) *message.Message {
				return message.NewMessageWithContext(ctx, watermill.NewUUID(), nil)
			}
			carelessly := func(publish func(context.Context) error) error {
				_, err := middleware.Dedup{DB: db, Consumer: "billing"}.Middleware(func(msg *message.Message) ([]*message.Message, error) {
					_ = publish(msg.Context())
					return nil, nil
				})(event.New("order.paid", nil))
				return err
			}
			_, returned := middleware.Dedup{DB: db, Consumer: "billing", Outbox: books.Outbox(), OutboxTopic: "invoices"}.
				Middleware(message.PassthroughHandler)(event.New("order.paid", nil))
			results := map[string]error{
				"returned":  returned,
				"Outbox":    carelessly(func(ctx context.Context) error { return books.Outbox().Publish("invoices", invoice(ctx)) }),
				"Publisher": carelessly(func(ctx context.Context) error { return books.Publisher().Publish("invoices", invoice(ctx)) }),
				"timer": carelessly(func(ctx context.Context) error {
					return books.Outbox().Schedule("invoices", "key", time.Now().Add(time.Hour), invoice(ctx))
				}),
				"JoinTx": shop.JoinTx(t.Context(), func(ctx context.Context, _ *sql.Tx) error { return books.Outbox().Publish("invoices", invoice(ctx)) }),
			}
			written := testkit.Scan[int](t, db, "select (select count(*) from millrace.outbox) + (select count(*) from millrace.outbox_timer)")
			for way, err := range results {
				if c.arrives {
					require.NoError(t, err, way)
				} else {
					require.ErrorContains(t, err, "the transaction is on another database", way)
				}
			}
			if c.arrives {
				require.Len(t, results, written)
			} else {
				require.Zero(testkit.Promise(t), written+testkit.Scan[int](t, db, "select count(*) from millrace.inbox"))
			}
		})
	}
}

// idle returns a pipeline that never runs, and so contacts no broker.
func idle(t *testing.T, db *sql.DB, config pipeline.Config) *pipeline.Pipeline {
	t.Helper()
	config.ConsumeOnly = true
	p, err := pipeline.New(db, config, nil)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, p.Close()) })
	return p
}
