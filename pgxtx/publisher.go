package pgxtx

import (
	"fmt"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill"
	wsql "github.com/ThreeDotsLabs/watermill-sql/v3/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"

	"github.com/millrace-go/millrace/internal/base/followup"
	"github.com/millrace-go/millrace/outbox"
)

// Publisher is outbox.Publisher for pgx: a message.Publisher that writes events to the outbox in one transaction of yours.
//
// It never commits or rolls back. Use it from one goroutine at a time, like the transaction.
type Publisher struct {
	outbox *outbox.ContextPublisher
	tx     pgx.Tx
	closed atomic.Bool
}

var _ message.Publisher = (*Publisher)(nil)

// NewPublisher returns a publisher that writes in tx, or outbox.ErrNoTx if tx is nil. Use it where the messages' contexts do not carry
// the transaction. The publisher does not use config.Insert, because pgx caches statements itself. The logger may be nil.
func NewPublisher(tx pgx.Tx, config outbox.PublisherConfig, logger watermill.LoggerAdapter) (*Publisher, error) {
	if tx == nil {
		return nil, fmt.Errorf("pgxtx: publisher: %w", outbox.ErrNoTx)
	}
	publisher, err := outbox.NewContextPublisher(config, logger)
	if err != nil {
		return nil, err
	}
	return &Publisher{outbox: publisher, tx: tx}, nil
}

// Publish works like outbox.Publisher.Publish.
func (p *Publisher) Publish(topic string, messages ...*message.Message) error {
	bound, err := p.bind(messages)
	if err != nil {
		return err
	}
	defer followup.HandBack(messages, bound)
	return p.outbox.Publish(topic, bound...)
}

// PublishNew works like outbox.Publisher.PublishNew.
func (p *Publisher) PublishNew(topic string, messages ...*message.Message) ([]outbox.Conflict, error) {
	bound, err := p.bind(messages)
	if err != nil {
		return nil, err
	}
	defer followup.HandBack(messages, bound)
	return p.outbox.PublishNew(topic, bound...)
}

// Close makes later calls fail. It does not end the transaction.
func (p *Publisher) Close() error {
	p.closed.Store(true)
	return nil
}

// bind returns copies that carry the transaction, so the caller's messages keep their contexts.
func (p *Publisher) bind(messages []*message.Message) ([]*message.Message, error) {
	if p.closed.Load() {
		return nil, fmt.Errorf("pgxtx: publish: %w", wsql.ErrPublisherClosed)
	}
	bound := make([]*message.Message, len(messages))
	for i, msg := range messages {
		if msg != nil { // the outbox reports a nil message
			bound[i] = InTx(msg.Context(), msg.Copy(), p.tx)
		}
	}
	return bound, nil
}
