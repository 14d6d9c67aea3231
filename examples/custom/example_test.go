package custom_test

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/examples/custom"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

// Middleware that measures or adds to the context goes first. Middleware that needs the transaction goes after Dedup. If an
// event has failed once, the first two have seen it once, and the others twice.
func Example() {
	t := &testkit.Example{}
	defer t.Done()
	db, topic := testkit.Migrated(t), testkit.Topic(t, 1)
	_, _ = db.Exec(custom.AuditTable)
	outside := func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			if message.HandlerNameFromCtx(msg.Context()) != "order-projection" {
				return h(msg) // the relay is a handler of this router, too
			}
			_, tx := event.TxFromContext(msg.Context())
			fmt.Println("delivery, transaction:", tx)
			return h(msg)
		}
	}
	inside := func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			_, tx := event.TxFromContext(msg.Context())
			fmt.Println("attempt, transaction:", tx)
			return h(msg)
		}
	}

	failed, handled := false, make(chan struct{})
	handler := handlers.Raw(func(ctx context.Context, tx *sql.Tx, msg *message.Message) error {
		tenant, _ := custom.TenantFromContext(ctx)
		var session string
		if err := tx.QueryRowContext(ctx, "select current_setting('app.tenant')").Scan(&session); err != nil {
			return err
		}
		fmt.Println("handler works for", tenant, "and PostgreSQL knows:", session)
		if !failed {
			failed = true
			return fmt.Errorf("not yet")
		}
		return nil
	})
	p, _ := pipeline.New(db, pipeline.Config{
		Brokers: testkit.Kafka(t), OnApplied: func(string, *message.Message) { close(handled) },
	}, nil)
	p.Router().AddMiddleware(custom.NewDeliveries().Middleware, custom.Tenant, outside)
	_ = p.Handle("order-projection", topic, handler, inside, custom.TenantSession, custom.Audit)
	ended := make(chan error)
	go func() { ended <- p.Run(context.Background()) }()

	_ = outbox.InTx(context.Background(), db, func(ctx context.Context, tx *sql.Tx) error {
		msg := event.New("order.paid", []byte(`{}`), event.WithID("e-1"), event.Aggregate("order", "4711", 1), event.Tenant("acme"))
		return p.Outbox().Publish(topic, event.InTx(ctx, msg, tx))
	})
	<-handled
	_ = p.Close()
	fmt.Println(<-ended)
	var audited string
	_ = db.QueryRow("select string_agg(handler || ' ' || event_id, ', ') from audit").Scan(&audited)
	fmt.Println("audited:", audited)
	// Output:
	// delivery, transaction: false
	// attempt, transaction: true
	// handler works for acme and PostgreSQL knows: acme
	// attempt, transaction: true
	// handler works for acme and PostgreSQL knows: acme
	// <nil>
	// audited: order-projection e-1
}
