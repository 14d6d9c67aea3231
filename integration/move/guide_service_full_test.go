//go:build full

package move_test

// This file has the service that guide_full_test.go moves. Its releases differ only in the code that the guide shows.

import (
	"context"
	"database/sql"
	"errors"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	wmiddleware "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/examples/guides"
	"github.com/millrace-go/millrace/examples/move"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/database/nesting"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

// No table has a unique index, so each repeat shows.
const shopTables = `
	create table orders (n serial, label text);
	create table invoice (n serial, label text);
	create table journal (n serial, label text);
	create table mail (n serial, label text)`

// late is the query of a request that outlasts its replica's router.
const late = "late"

// shopReplica has an HTTP server, a router and a pool of its own.
type shopReplica struct {
	site   *site
	db     *sql.DB
	router *message.Router
	url    string
	stop   func()

	p           *pipeline.Pipeline // nil on Watermill
	publisherIn func(*sql.Tx) (message.Publisher, error)
	inTx        func(context.Context, func(context.Context) error) error

	arrived, proceed chan struct{} // of the late request
}

// shopRelease gives a replica its publisher and its handlers.
type shopRelease func(*shopReplica)

func onWatermill(r *shopReplica) {
	old := r.site.old
	var publisher message.Publisher
	publisher, r.publisherIn = old.publishers(r.db)
	r.addHandlers(publisher, old.subscriber(r.db, "billing"), old.subscriber(r.db, "mailing"))
}

func inAtLeastOnceMode(r *shopReplica) {
	r.open()
	publisher, billing, err := guides.AtLeastOnce(r.p)
	require.NoError(r.site.t, err)
	mailing, err := r.p.SubscriberWith("mailing", handlers.ConsumerConfig{NoTransaction: true})
	require.NoError(r.site.t, err)
	r.addHandlers(publisher, billing, mailing)
}

func inTransactionalMode(r *shopReplica) {
	t := r.site.t
	r.open()
	r.inTx = func(ctx context.Context, fn func(context.Context) error) error {
		return guides.InTransaction(ctx, r.db, sql.LevelReadCommitted, fn)
	}
	var failed sync.Map
	bill := func(msg *message.Message) error {
		err := r.bill(msg)
		assert.NotErrorIs(t, err, nesting.ErrCannotJoin) //nolint:testifylint // not in the goroutine of the test
		if _, again := failed.LoadOrStore(msg.UUID, true); !again && strings.HasSuffix(msg.UUID, "7") {
			return errNotYet // a write that has missed the handler's transaction now repeats
		}
		return err
	}
	poisonQueue, retry := r.middleware(r.p.Publisher())
	require.NoError(t, move.AddMixedHandlers(r.p, r.router, poisonQueue, retry, bill, r.mail))
	r.router.AddMiddleware(guides.ShareTransaction)
	_, err := guides.RouterMetrics(r.p, r.router)
	require.NoError(t, err)
}

func (r *shopReplica) open() {
	var err error
	if r.site.config.Broker == pipeline.Postgres {
		r.p, err = move.OpenOnPostgres(r.site.t.Context(), r.site.dsn, watermill.NopLogger{})
	} else {
		r.p, err = move.OpenOnKafka(r.site.t.Context(), r.site.dsn, r.site.config.Brokers, watermill.NopLogger{})
	}
	require.NoError(r.site.t, err)
	publisher := outbox.WithKeys(r.p.Publisher(), orderKey)
	r.publisherIn = func(tx *sql.Tx) (message.Publisher, error) {
		return outbox.WithTx(publisher, tx), nil
	}
}

func (r *shopReplica) addHandlers(publisher message.Publisher, billing, mailing message.Subscriber) {
	r.router.AddMiddleware(r.middleware(publisher))
	r.router.AddConsumerHandler("bill", "orders", billing, r.bill)
	r.router.AddConsumerHandler("mail", "orders", mailing, r.mail)
}

func (r *shopReplica) middleware(publisher message.Publisher) (poisonQueue, retry message.HandlerMiddleware) {
	poisonQueue, err := wmiddleware.PoisonQueue(publisher, "poison")
	require.NoError(r.site.t, err)
	return poisonQueue, wmiddleware.Retry{MaxRetries: 1}.Middleware
}

func (s *site) start(version shopRelease) *shopReplica {
	r := &shopReplica{
		site: s, db: testkit.Open(s.t, "postgres", s.dsn), router: message.NewDefaultRouter(nil),
		arrived: make(chan struct{}), proceed: make(chan struct{}),
	}
	r.inTx = r.beginOrReuse
	version(r)
	address := make(chan net.Addr, 1)
	server := &http.Server{Addr: "127.0.0.1:0", Handler: r, BaseContext: func(l net.Listener) context.Context {
		address <- l.Addr()
		return s.t.Context()
	}}
	serve := func(ctx context.Context) error { return guides.RunBoth(ctx, r.router, server) }
	r.stop = start(s.t, func(ctx context.Context) error {
		if r.p == nil {
			return serve(ctx)
		}
		return r.p.Serve(ctx, serve)
	})
	r.url = "http://" + testkit.Receive(s.t, address).String() + "/"
	testkit.Await(s.t, r.router.Running(), patience, "the router runs")
	return r
}

// beginOrReuse is the function that the transactional mode replaces.
func (r *shopReplica) beginOrReuse(ctx context.Context, fn func(context.Context) error) error {
	if ctx.Value(guides.TxKey{}) != nil {
		return fn(ctx)
	}
	return ownTransactions(r.db)(ctx, sql.LevelReadCommitted, func(ctx context.Context, tx *sql.Tx) error {
		return fn(context.WithValue(ctx, guides.TxKey{}, tx))
	})
}

func (r *shopReplica) insert(ctx context.Context, table, label string) error {
	exec := r.db.ExecContext
	if tx, ok := ctx.Value(guides.TxKey{}).(*sql.Tx); ok {
		exec = tx.ExecContext
	}
	_, err := exec(ctx, "insert into "+table+" (label) values ($1)", label)
	return err
}

// ServeHTTP places the order that the path names.
func (r *shopReplica) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	order := request.URL.Path[1:]
	if request.URL.RawQuery == late {
		close(r.arrived)
		<-r.proceed
	}
	err := r.inTx(request.Context(), func(ctx context.Context) error {
		return errors.Join(r.insert(ctx, "orders", order), r.publish(ctx, "customer-"+order), r.publish(ctx, "order-"+order))
	})
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}

// publish gives each event its own key and ids, so only their partition keeps a customer in front of the order.
func (r *shopReplica) publish(ctx context.Context, label string) error {
	return r.inTx(ctx, func(ctx context.Context) error {
		publisher, err := r.publisherIn(ctx.Value(guides.TxKey{}).(*sql.Tx))
		if err != nil {
			return err
		}
		msg := labelled(label, "order_id", label, "aggregate_id", label, "event_id", "id-"+label)
		msg.Payload = []byte(strconv.Quote(label)) // watermill-sql stores JSON
		return publisher.Publish("orders", msg)
	})
}

func (r *shopReplica) bill(msg *message.Message) error {
	err := r.inTx(msg.Context(), func(ctx context.Context) error { return r.insert(ctx, "invoice", msg.UUID) })
	if err != nil {
		return err
	}
	return r.insert(msg.Context(), "journal", msg.Metadata["event_id"]+" "+msg.Metadata["aggregate_id"])
}

// mail leaves a tenth of the events to the PoisonQueue.
func (r *shopReplica) mail(msg *message.Message) error {
	if strings.HasSuffix(msg.UUID, "3") {
		return errors.New("no such address")
	}
	return r.inTx(msg.Context(), func(ctx context.Context) error { return r.insert(ctx, "mail", msg.UUID) })
}
