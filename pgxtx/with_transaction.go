package pgxtx

import (
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"

	"github.com/millrace-go/millrace/internal/base/withtx"
	"github.com/millrace-go/millrace/outbox"
)

// WithTx returns a publisher that writes every message in tx, so the events commit or roll back with your rows:
//
//	err := pgxtx.WithTx(p.Publisher(), tx).Publish("orders", msg)
//
// publisher must be a pipeline's Publisher or Outbox, or a decorator of one. The other rules of [outbox.WithTx] apply too.
// Use the result from one goroutine at a time, like the transaction.
func WithTx(publisher message.Publisher, tx pgx.Tx) message.Publisher {
	return txPublisher{next: publisher, tx: tx}
}

type txPublisher struct {
	next message.Publisher
	tx   pgx.Tx
}

func (p txPublisher) Publish(topic string, messages ...*message.Message) error {
	if p.tx == nil { // a pipeline's Publisher would commit the events by itself
		return fmt.Errorf("pgxtx: publish: %w: WithTx was given nil", outbox.ErrNoTx)
	}
	return withtx.Publish(p.next, carry(p.tx), topic, messages)
}

func (txPublisher) Close() error { return nil }
