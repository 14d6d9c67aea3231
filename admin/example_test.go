package admin_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/admin"
	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/millracetest"
)

// Orders of a test have failed. Discard them, and only them.
func Example() {
	kit, client, end := failedOrders(func(*message.Message) error { return event.Permanent(errors.New("no such customer")) }, "order-1", "order-2")
	defer end()
	ctx, by := context.Background(), inbox.By{Actor: "ann", Reason: "test orders"}

	discard := client.Discard(admintype.Selection{Filter: admintype.Filter{Consumer: "billing"}})
	preview, err := discard.Preview(ctx)
	check(err)
	fmt.Println(preview.Count, "would be discarded")

	kit.Deliver("orders", order("order-3")) // it fails too, after the preview
	kit.Drain()
	_, err = discard.Apply(ctx, preview.Confirm, by)
	fmt.Println(errors.Is(err, admin.ErrChanged), admin.KindOf(err))

	discard = client.Discard(admintype.Selection{Events: []inbox.Ref{preview.Report[0].Ref, preview.Report[1].Ref}})
	_, err = discard.Apply(ctx, preview.Confirm, by)
	check(err)
	left, err := client.Failed(ctx, admintype.Filter{})
	check(err)
	fmt.Println(len(left), "is left:", left[0].EventID)
	// Output:
	// 2 would be discarded
	// true conflict
	// 1 is left: order-3
}

// The bank was down, and is back.
func ExampleClient_Replay() {
	var bankIsBack atomic.Bool
	_, client, end := failedOrders(func(*message.Message) error {
		if !bankIsBack.Load() {
			return event.Permanent(errors.New("the bank answers HTTP 503"))
		}
		return nil
	}, "order-1", "order-2")
	defer end()
	bankIsBack.Store(true)
	ctx := context.Background()

	replay := client.Replay(admintype.ReplayRequest{Filter: admintype.Filter{Error: "HTTP 503"}})
	preview, err := replay.Preview(ctx)
	check(err)
	for _, warning := range preview.Warnings {
		fmt.Println(warning)
	}
	begun, err := replay.Apply(ctx, preview.Confirm, inbox.By{Actor: "ann", Reason: "the bank is back"})
	check(err)
	job, err := client.DriveReplay(ctx, begun.Job.ID)
	check(err)
	fmt.Println(job.Done, "of", job.Total, "took effect")
	// Output: 2 of 2 took effect
}

// A producer has sent an amount as text.
func ExampleClient_Correct() {
	kit, client, end := failedOrders(func(msg *message.Message) error {
		var order struct{ Amount int }
		if err := json.Unmarshal(msg.Payload, &order); err != nil {
			return event.Permanent(err)
		}
		return nil
	}, "order-1")
	defer end()
	ctx, original := context.Background(), inbox.Ref{Consumer: "billing", EventID: "order-1"}

	correct := client.Correct(admintype.Correction{Ref: original, Payload: []byte(`{"amount":12}`), NewID: "order-1-corrected"})
	preview, err := correct.Preview(ctx)
	check(err)
	for _, d := range preview.Report.Diff.Differences {
		fmt.Printf("%s: %s becomes %s\n", d.Path, string(d.Old), string(d.New))
	}
	_, err = correct.Apply(ctx, preview.Confirm, inbox.By{Actor: "ann", Reason: "a wrong type"})
	check(err)
	kit.Drain()

	for _, id := range []string{"order-1", "order-1-corrected"} {
		row, err := client.Received(ctx, inbox.Ref{Consumer: "billing", EventID: id})
		check(err)
		fmt.Println(id, "is", row.State)
	}
	// Output:
	// /amount: "12" becomes 12
	// order-1 is superseded
	// order-1-corrected is done
}

// failedOrders starts the consumer billing on a database of its own, and gives it some orders.
func failedOrders(bill message.NoPublishHandlerFunc, ids ...string) (kit *millracetest.Kit, client *admin.Client, end func()) {
	t := &exampleT{}
	kit = millracetest.New(t, millracetest.Config{})
	kit.Handle("billing", "orders", bill)
	for _, id := range ids {
		kit.Deliver("orders", order(id))
	}
	kit.Drain()
	client, err := admin.New(kit.DB(), admin.Config{}, nil)
	check(err)
	return kit, client, func() {
		kit.DeadLetters() // tells the kit that they are expected
		t.end()
	}
}

func order(id string) *message.Message {
	return event.New("order.placed", []byte(`{"amount":"12"}`), event.WithID(id))
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

// exampleT stands in for a test's *testing.T.
type exampleT struct {
	testing.TB
	cleanups []func()
}

func (*exampleT) Name() string                   { return "example" }
func (*exampleT) Helper()                        {}
func (*exampleT) Failed() bool                   { return false }
func (*exampleT) Logf(string, ...any)            {}
func (*exampleT) Errorf(format string, a ...any) { log.Panicf(format, a...) }
func (*exampleT) FailNow()                       { log.Panic("the example failed") }
func (t *exampleT) Cleanup(f func())             { t.cleanups = append(t.cleanups, f) }

func (t *exampleT) end() {
	for _, cleanup := range slices.Backward(t.cleanups) {
		cleanup()
	}
}
