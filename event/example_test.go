package event_test

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
)

// A handler's error says what happens next: the event is retried, unless the error is permanent.
func Example() {
	book := func(_ context.Context, _ *sql.Tx, cents int) error {
		if cents <= 0 {
			return event.Permanent(errors.New("the deposit has no amount"))
		}
		return errors.New("the bank does not answer")
	}
	for _, cents := range []int{0, 500} {
		err := book(context.Background(), nil, cents)
		fmt.Printf("%v; dead letter at once: %t\n", err, event.IsPermanent(err))
	}
	// Output:
	// the deposit has no amount; dead letter at once: true
	// the bank does not answer; dead letter at once: false
}

func ExampleNew() {
	msg := event.New("order.paid", []byte(`{"amount":12}`),
		event.WithID("payment-7"), event.Aggregate("order", "4711", 3), event.CausedBy("checkout-1"))
	e, err := event.Parse(msg)
	fmt.Println(e.ID, e.Type, e.AggregateID, e.AggregateVersion, e.PartitionKey, err)
	// Output: payment-7 order.paid 4711 3 4711 <nil>
}

func ExampleFollowUp() {
	handle := func(msg *message.Message) ([]*message.Message, error) {
		invoiced := event.New("invoice.written", nil, event.FollowUp(msg.Context(), "invoices"))
		invoiced.Payload = fmt.Appendf(nil, `{"reference":%q}`, invoiced.UUID) // the id is final
		return []*message.Message{invoiced}, nil
	}
	returned, err := handle(event.New("order.paid", nil))
	fmt.Println(bytes.Contains(returned[0].Payload, []byte(returned[0].Metadata[event.IDKey])), err)
	// Output: true <nil>
}

func ExampleQueueInsert() {
	handle := func(ctx context.Context) error {
		return event.QueueInsert(ctx, "insert into entry (account, amount) values ($1, $2)", "4711", 12)
	}

	// This is what middleware.Dedup does around a handler.
	ctx := event.ContextWithQueue(context.Background(), new(sql.Tx), func(query string, args []any) error {
		fmt.Println("before the commit:", query, args)
		return nil
	})
	fmt.Println(handle(ctx))
	// Output:
	// before the commit: insert into entry (account, amount) values ($1, $2) [4711 12]
	// <nil>
}

func ExampleParse() {
	msg := event.New("order.paid", nil, event.Aggregate("order", "4711", 0))
	_, err := event.Parse(msg)
	fmt.Println(err)
	// Output: invalid event: aggregate_version "0" is not a positive integer
}

func ExamplePermanent() {
	err := event.Permanent(event.Classify(errors.New("account 4711 is closed"), "account_closed"))
	err = fmt.Errorf("book payment: %w", err)
	fmt.Println(event.IsPermanent(err), event.Class(err))
	// Output: true account_closed
}
