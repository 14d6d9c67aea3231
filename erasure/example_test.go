package erasure_test

import (
	"context"
	"database/sql"
	"fmt"
	"os"

	"github.com/millrace-go/millrace/erasure"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/outbox"
)

// An event that is not sent yet is erased only with Discard.
func ExampleErase() {
	db, err := sql.Open("postgres", os.Getenv("DATABASE_URL"))
	if err != nil {
		panic(err)
	}
	defer db.Close()
	ctx := context.Background()
	err = outbox.JoinTx(ctx, db, func(_ context.Context, tx *sql.Tx) error {
		publisher, err := outbox.NewPublisher(tx, outbox.PublisherConfig{}, nil)
		if err != nil {
			return err
		}
		moved := event.New("customer.moved", []byte(`{"street":"Example Street 1"}`), event.WithID("e1"), event.Aggregate("customer", "42", 1))
		return publisher.Publish("customers", moved)
	})
	if err != nil {
		panic(err)
	}
	request, by := erasure.Request{AggregateType: "customer", AggregateID: "42"}, inbox.By{Actor: "privacy-service", Reason: "request 1187"}
	_, err = erasure.Erase(ctx, db, request, by)
	fmt.Println(err)

	request.Discard = true
	report, err := erasure.Erase(ctx, db, request, by)
	fmt.Println(report.EventIDs, report.Erased["outbox"], err)
	// Output:
	// erasure: some events could still take effect: e1 is pending in the outbox
	// [e1] 1 <nil>
}
