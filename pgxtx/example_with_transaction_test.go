package pgxtx_test

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/pgxtx"
	"github.com/millrace-go/millrace/pipeline"
)

// An event is part of the transaction that you began, so a rollback removes it.
// Run it with "millrace dev -- go run .", which sets DATABASE_URL and KAFKA_BROKER.
func ExampleWithTx() {
	check := func(err error) {
		if err != nil {
			panic(err)
		}
	}
	ctx := context.Background()
	p, err := pipeline.Open(ctx, os.Getenv("DATABASE_URL"), pipeline.Config{Brokers: []string{os.Getenv("KAFKA_BROKER")}}, nil)
	check(err)
	defer p.Close()

	tx, err := p.Pool().Begin(ctx)
	check(err)
	publisher := pgxtx.WithTx(p.Publisher(), tx)
	if err := publisher.Publish("example.carts", message.NewMessage(watermill.NewUUID(), []byte("4711"))); err != nil {
		panic(errors.Join(err, tx.Rollback(ctx)))
	}

	const count = "select count(*) from millrace.outbox where topic = 'example.carts'"
	var before, after int
	check(tx.QueryRow(ctx, count).Scan(&before))
	check(tx.Rollback(ctx)) // Commit would let the relay send the event
	check(p.Pool().QueryRow(ctx, count).Scan(&after))
	fmt.Println("in the transaction:", before, "after the rollback:", after)
	// Output: in the transaction: 1 after the rollback: 0
}
