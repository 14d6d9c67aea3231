//go:build gate

package move_test

// This file tests the code of the guide's two modes.

import (
	"context"
	"database/sql"
	"errors"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	wmiddleware "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/examples/guides"
	"github.com/millrace-go/millrace/examples/move"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

func TestTheAtLeastOnceModeSendsWhatAHandlerReturnsDuringTheShutdown(t *testing.T) {
	t.Parallel()
	_, dsn := testkit.MigratedDatabase(t)
	brokers, orders, invoices := testkit.Kafka(t), testkit.Topic(t, 1), testkit.Topic(t, 1)
	publishPlain(t, orders, labelled("order"))
	entered := make(chan struct{})
	p, err := move.OpenOnKafka(t.Context(), dsn, brokers, watermill.NopLogger{})
	require.NoError(t, err)
	publisher, subscriber, err := guides.AtLeastOnce(p)
	require.NoError(t, err)
	router := message.NewDefaultRouter(nil)
	router.AddHandler("bill", orders, subscriber, invoices, publisher, func(msg *message.Message) ([]*message.Message, error) {
		close(entered)
		<-event.Stopping(msg.Context())
		return []*message.Message{labelled("invoice")}, nil
	})
	stop := start(t, func(ctx context.Context) error { return p.Serve(ctx, router.Run) })
	testkit.Await(t, entered, patience, "the handler runs")
	stop()
	records := testkit.ReadTopic(t, invoices)
	require.Len(t, records, 1)
	require.Equal(t, "invoice", string(records[0].Value))
}

func TestAFailureOfThePipelineEndsTheService(t *testing.T) {
	t.Parallel()
	p, err := pipeline.New(testkit.DB(t), pipeline.Config{Brokers: testkit.Kafka(t)}, nil)
	require.NoError(t, err)
	router, ended := message.NewDefaultRouter(nil), make(chan error, 1)
	router.AddConsumerHandler("unmoved", "orders", gochannel.NewGoChannel(gochannel.Config{}, nil), func(*message.Message) error { return nil })
	serve := func(ctx context.Context) error { return guides.RunBoth(ctx, router, &http.Server{Addr: "127.0.0.1:0"}) }
	go func() { ended <- p.Serve(t.Context(), serve) }()
	require.ErrorIs(t, testkit.Receive(t, ended), outbox.ErrNotMigrated)
}

// openBesideOwnPool returns a pipeline on PostgreSQL alone, and the application's pool, which has one connection.
func openBesideOwnPool(t *testing.T) (*pipeline.Pipeline, *sql.DB) {
	t.Helper()
	own, dsn := testkit.MigratedDatabase(t)
	own.SetMaxOpenConns(1)
	p, err := pipeline.Open(t.Context(), dsn, pipeline.Config{Broker: pipeline.Postgres}, watermill.NopLogger{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, p.Close()) })
	return p, own
}

func TestWithTxWritesInTheTransactionOfTheApplicationsPool(t *testing.T) {
	t.Parallel()
	p, own := openBesideOwnPool(t)
	publisher, msg := outbox.WithKeys(p.Publisher(), orderKey), labelled("order")
	for _, result := range []error{nil, errNotYet, nil} {
		require.ErrorIs(t, ownTransactions(own)(t.Context(), sql.LevelDefault, func(_ context.Context, tx *sql.Tx) error {
			require.NoError(t, outbox.WithTx(publisher, tx).Publish("orders", msg))
			return result
		}), result)
	}
	require.NoError(t, publisher.Publish("later", msg), "the message has kept an ended transaction")
	require.Equal(t, []string{"orders 7", "orders 7", "later 7"},
		testkit.Column[string](t, own, "select topic || ' ' || partition_key from millrace.outbox order by position"))
}

// Both handlers write, publish and fail: bill once, and mail always.
func TestOneRouterRunsHandlersOfBothModes(t *testing.T) {
	t.Parallel()
	p, own := openBesideOwnPool(t)
	testkit.Exec(t, own, "create table effect (handler text)")
	publisher := p.Publisher()
	act := func(ctx context.Context, exec func(context.Context, string, ...any) (sql.Result, error), topic string) error {
		_, err := exec(ctx, "insert into effect values ($1)", message.HandlerNameFromCtx(ctx))
		return errors.Join(err, publisher.Publish(topic, message.NewMessageWithContext(ctx, "a repeated UUID", nil)))
	}
	var bills atomic.Int32
	bill := func(msg *message.Message) error {
		tx, ok := event.TxFromContext(msg.Context())
		if !ok {
			return errors.New("bill has no transaction")
		}
		// The application's pool still answers while the transaction is open.
		err := errors.Join(act(msg.Context(), tx.ExecContext, "billed"), own.PingContext(msg.Context()))
		if err == nil && bills.Add(1) == 1 {
			return errNotYet
		}
		return err
	}
	mail := func(msg *message.Message) error {
		return errors.Join(act(msg.Context(), own.ExecContext, "mailed"), errNotYet)
	}
	poisonQueue, err := wmiddleware.PoisonQueue(publisher, "poison")
	require.NoError(t, err)
	router := message.NewDefaultRouter(nil)
	require.NoError(t, move.AddMixedHandlers(p, router, poisonQueue, wmiddleware.Retry{MaxRetries: 1}.Middleware, bill, mail))
	testkit.Run(t, p)
	testkit.Run(t, router)

	require.NoError(t, publisher.Publish("orders", labelled("order")))
	awaitValue(t, own, "select string_agg(consumer || ' ' || state, ', ' order by consumer) from millrace.inbox", "^billing done, mailing done$")
	require.Equal(testkit.Promise(t), []string{"bill", "mail", "mail"}, testkit.Column[string](t, own, "select handler from effect order by 1"))
	require.Equal(testkit.Promise(t), []string{"billed", "mailed", "mailed", "orders", "poison"},
		testkit.Column[string](t, own, "select topic from millrace.outbox order by 1"))
}

func TestASubscriberWithoutAGroupIsToldOfListen(t *testing.T) {
	t.Parallel()
	p, _ := openBesideOwnPool(t)
	_, err := p.Subscriber("")
	require.ErrorIs(t, err, event.ErrInvalid)
	require.ErrorContains(t, err, "use Listen")
	require.ErrorContains(t, err, "any name")
	_, err = p.Subscriber("a\nb")
	require.ErrorIs(t, err, event.ErrInvalid)
	require.NotContains(t, err.Error(), "Listen")
}
