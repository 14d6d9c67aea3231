// Package publishing is the publisher for code that was written for a broker. Publisher of package pipeline states its rules.
//
// It removes each reason why the outbox would refuse a message: it finds a transaction, gives each
// event an id, and encodes the bytes that PostgreSQL cannot store.
package publishing

import (
	"context"
	"database/sql"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/lenient"
	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/envelope"
	"github.com/millrace-go/millrace/outbox"
)

var errEnded = fmt.Errorf("the message's context is that of a function that has returned: %w", sql.ErrTxDone)

// Publisher is safe for concurrent use.
type Publisher struct {
	db     *sql.DB
	outbox lenient.Writer
	schema string
	logger watermill.LoggerAdapter

	shards     atomic.Int64         // 0 until it is read
	needsBegin atomic.Pointer[bool] // nil until the pool is asked
	replaced   sync.Once            // logs a chosen id that could not stay
	recent     recent
}

// New returns a publisher that writes to the outbox in that schema of db.
func New(db *sql.DB, to *outbox.ContextPublisher, schema string, logger watermill.LoggerAdapter) *Publisher {
	return &Publisher{db: db, outbox: lenient.WriterOf(to), schema: schema, logger: logger}
}

// Publish writes the messages in order, and does not change them.
func (p *Publisher) Publish(topic string, messages ...*message.Message) error {
	destination, opened, err := envelope.OpenAll(topic, messages)
	if i := slices.Index(messages, nil); i >= 0 {
		err = fmt.Errorf("%w: message %d is nil", event.ErrInvalid, i)
	}
	if err = event.Permanent(err); err == nil {
		topic = destination
		dropLentUUIDs(opened, messages)
		err = p.publish(topic, opened)
	}
	if err != nil {
		// Callers often drop the error, because a broker rarely refuses a message.
		p.logger.Error("Publish has failed", err, watermill.LogFields{"topic": topic, "messages": len(messages)})
		return fmt.Errorf("publisher: %w", err)
	}
	return nil
}

// dropLentUUIDs restores an empty UUID. Opening an envelope gives content without a UUID the envelope's random one, which only the
// strict publishers need.
func dropLentUUIDs(opened, messages []*message.Message) {
	for i, content := range opened {
		if content != messages[i] && content.UUID == messages[i].UUID {
			content.UUID = ""
		}
	}
}

// Close does nothing. A Watermill router closes the publisher of each handler that ends, and the other users must continue.
func (*Publisher) Close() error { return nil }

// ReplacesKeys makes the function of outbox.WithKeys decide also for a message that has a key.
func (*Publisher) ReplacesKeys() {}

// publish writes consecutive messages together if they have the same transaction, or none.
func (p *Publisher) publish(topic string, messages []*message.Message) error {
	for len(messages) > 0 {
		tx, n := txOf(messages[0]), 1
		for n < len(messages) && same(tx, txOf(messages[n])) {
			n++
		}
		write := p.commit
		if tx.Exists() {
			write = p.join
		}
		began := time.Now()
		if err := write(topic, messages[:n]); err != nil {
			return err
		}
		p.recent.note(topic, began)
		messages = messages[n:]
	}
	return nil
}

// join writes in the messages' transaction.
func (p *Publisher) join(topic string, messages []*message.Message) error {
	copies := make([]*message.Message, len(messages))
	for i, msg := range messages {
		if hasEnded(msg.Context()) {
			return errEnded
		}
		copies[i] = copyWith(msg.Context(), msg)
	}
	return postgres.MarkLost(p.write(topic, copies))
}

// copyWith returns a copy of msg with that context. Unlike Watermill's Copy, it makes no channels, because nobody acks it.
func copyWith(ctx context.Context, msg *message.Message) *message.Message {
	c := &message.Message{UUID: msg.UUID, Payload: msg.Payload, Metadata: make(message.Metadata, len(msg.Metadata))}
	maps.Copy(c.Metadata, msg.Metadata)
	c.SetContext(ctx)
	return c
}

// hasEnded reports whether Millrace has begun the context's transaction for a function that has returned. The driver cannot always
// tell: in a batch, the transaction stays open for other events.
func hasEnded(ctx context.Context) bool {
	scope := txcontext.ScopeOf(ctx)
	for scope != nil && scope.Outer != nil {
		scope = scope.Outer
	}
	return scope != nil && scope.Ended() && same(txcontext.From(scope), txcontext.From(ctx))
}

func txOf(msg *message.Message) txcontext.Tx { return txcontext.From(msg.Context()) }

func same(a, b txcontext.Tx) bool { return a.Exists() == b.Exists() && (!a.Exists() || a.Same(b)) }
