//go:build gate

package guides

import (
	"context"
	"errors"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/millracetest"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

func TestServeBillsAndSendsTheEventOfARequestThatOutlastsTheSignal(t *testing.T) {
	t.Setenv("MILLRACE_DEVELOP", "1") // the relay creates the topics
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, tables)
	publisher, err := outbox.NewContextPublisher(outbox.PublisherConfig{}, nil)
	require.NoError(t, err)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	require.NoError(t, Checkout(ctx, db, publisher, "4711", []byte(`{"Order": "4711", "Cents": 500}`)))
	brokers, ended := testkit.StartKafka(t).Brokers(), make(chan error, 1) // on the shared broker, other packages use the topic "orders"
	address := make(chan net.Addr, 1)
	newServer := func(p Millrace) *http.Server {
		return &http.Server{
			Addr:        "127.0.0.1:0",
			BaseContext: func(l net.Listener) context.Context { address <- l.Addr(); return t.Context() },
			Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				stop()
				testkit.Never(t, p.(*pipeline.Pipeline).Router().IsClosed, time.Second, 20*time.Millisecond, "the pipeline has not waited")
				assert.NoError(t, Checkout(r.Context(), p.DB(), p.Publisher(), "4712", []byte("{}")))
			}),
		}
	}
	go func() { ended <- Serve(ctx, dsn, brokers, newServer, http.NewServeMux()) }()

	assert.EventuallyWithT(t, func(t *assert.CollectT) {
		var cents int
		require.NoError(t, db.QueryRowContext(ctx, "select cents from invoice").Scan(&cents))
		require.Equal(t, 500, cents)
	}, time.Minute, 20*time.Millisecond)
	answer, err := http.Post("http://"+testkit.Receive(t, address).String(), "", nil)
	require.NoError(t, err)
	require.NoError(t, answer.Body.Close())
	require.NoError(t, testkit.Receive(t, ended))
	require.Len(t, testkit.ReadTopicOn(t, brokers, "orders"), 2)
}

func TestACheckoutIsBilledOnce(t *testing.T) {
	kit := millracetest.New(t, millracetest.Config{Setup: tables, RollBackFirst: true})
	router := message.NewDefaultRouter(nil)
	require.NoError(t, AddBilling(router, kit))
	start(t, router)

	payload := []byte(`{"Order": "4711", "Cents": 500}`)
	kit.Commits(func() error { return Checkout(t.Context(), kit.DB(), kit.Publisher(), "4711", payload) }, "")
	kit.Drain()

	var cents int
	require.NoError(t, kit.DB().QueryRow("select sum(cents) from invoice").Scan(&cents))
	require.Equal(t, 500, cents)
	require.Len(t, kit.Events("invoices"), 1)
}

func start(t *testing.T, router *message.Router) {
	ended := make(chan error, 1)
	go func() { ended <- router.Run(t.Context()) }()
	select {
	case <-router.Running():
		t.Cleanup(func() { require.NoError(t, <-ended) })
	case err := <-ended:
		t.Fatal(err)
	}
}

func TestShippingGivesUpAfterItsRounds(t *testing.T) {
	kit := millracetest.New(t, millracetest.Config{})
	router := message.NewDefaultRouter(nil)
	router.AddMiddleware(kit.Middleware)
	var attempts atomic.Int64
	require.NoError(t, AddShipping(router, kit, func(*message.Message) error {
		attempts.Add(1)
		return errors.New("no parcel")
	}))
	start(t, router)

	kit.Deliver("invoices", message.NewMessage("a", nil))
	kit.Advance(2 * time.Hour)

	require.Len(t, kit.DeadLetters(), 1)
	require.EqualValues(t, 2*(1+10), attempts.Load())
}

func TestAMailIsSentOnceAlthoughItsHandlerRunsTwice(t *testing.T) {
	kit := millracetest.New(t, millracetest.Config{Setup: tables, RollBackFirst: true})
	router := message.NewDefaultRouter(nil)
	var mails atomic.Int64
	require.NoError(t, AddMails(router, kit, func(context.Context, string, []byte) error {
		mails.Add(1)
		return nil
	}))
	require.NoError(t, AddBilling(router, kit))
	start(t, router)

	require.NoError(t, Checkout(t.Context(), kit.DB(), kit.Outbox(), "4711", []byte(`{"Order": "4711"}`)))
	kit.Drain()

	require.EqualValues(t, 1, mails.Load())
}

func TestACallWithoutATypeTakesPlainMessagesBesideAnOwnRouter(t *testing.T) {
	kit := millracetest.New(t, millracetest.Config{Setup: tables + "; create table receipt (order_id text, id text)"})
	router := message.NewDefaultRouter(nil)
	require.NoError(t, AddBilling(router, kit))
	require.NoError(t, RegisterCharges(kit, &fakeBank{}))
	start(t, router)

	require.NoError(t, Checkout(t.Context(), kit.DB(), kit.Publisher(), "4711", []byte(`{"Order": "4711"}`)))
	kit.Drain()

	var order string
	require.NoError(t, kit.DB().QueryRow("select order_id from receipt").Scan(&order))
	require.Equal(t, "4711", order)
}

// The manual has this table, in docs/guides/handle-once.md#publish-from-a-handler.
func TestWhatAFollowUpInherits(t *testing.T) {
	kit := millracetest.New(t, millracetest.Config{})
	router := message.NewDefaultRouter(nil)
	router.AddMiddleware(kit.Middleware)
	subscriber, err := kit.Subscriber("billing")
	require.NoError(t, err)
	router.AddHandler("bill", "orders", subscriber, "returned", kit.Publisher(), func(msg *message.Message) ([]*message.Message, error) {
		ctx := msg.Context()
		plain := func(uuid string) *message.Message { return message.NewMessageWithContext(ctx, uuid, nil) }
		return []*message.Message{plain("a")}, errors.Join(
			invoiced.Publish(ctx, kit.Outbox(), Payment{}),
			kit.Publisher().Publish("publisher", plain("b")),
			kit.Outbox().Publish("outbox", plain("c")),
		)
	})
	start(t, router)

	kit.Deliver("orders", event.New("order.paid", nil, event.WithID("cause"), event.PartitionKey("4711"), event.Tenant("shop")))

	for topic, want := range map[string]struct{ key, cause string }{
		"returned": {"4711", "cause"}, "invoices": {"4711", "cause"}, "publisher": {}, "outbox": {},
	} {
		metadata := kit.Events(topic)[0].Message.Metadata
		require.Equal(t, "shop", metadata[event.TenantKey], topic)
		require.Equal(t, want.key, metadata[event.PartitionKeyKey], topic)
		require.Equal(t, want.cause, metadata[event.CausationIDKey], topic)
		require.Equal(t, topic != "outbox", isDerived(metadata[event.IDKey]), topic)
	}
}

// isDerived reports whether id is a UUID of version 5.
func isDerived(id string) bool { return len(id) == 36 && id[14] == '5' }
