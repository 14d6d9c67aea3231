package pgbroker

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/lib/pq"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/outbox/internal/engine"
	"github.com/millrace-go/millrace/outbox/internal/tables"
)

// A row of the log is full at one of these limits. Subscribers read whole rows, so the limits bound their memory.
const (
	rowEvents = 500
	rowBytes  = 1 << 20
)

//go:embed sql/append.sql
var appendSQL string

var errNoRelay = errors.New("pgbroker: only a relay can publish: give this publisher to package forwarder or router as it is, and write events to the outbox")

// Publisher is a relay's publisher. Give it to package forwarder or router, without a decorator. It stores no payload, so the relay
// cannot have Middlewares.
type Publisher struct {
	broker *Broker

	mu     sync.Mutex
	failed map[string]uint64 // by topic, the highest generation in which an append has failed
}

// Publisher returns a publisher for one relay.
func (b *Broker) Publisher() *Publisher { return &Publisher{broker: b, failed: map[string]uint64{}} }

// Produce implements forwarder.Producer. It appends the events before it returns.
func (p *Publisher) Produce(ctx context.Context, topic string, generation uint64, msgs []*message.Message, onResult func(int, event.Receipt, error)) {
	sending := tables.SendingOf(ctx)
	p.broker.muteDuring(sending.Sole)
	items := sending.ItemsOf(msgs)
	for done := 0; done < len(msgs); {
		events, err := len(msgs)-done, event.ErrNotAttempted
		switch {
		case len(items) < len(msgs):
			err = p.Publish(topic)
		case ctx.Err() == nil && !p.hasFailed(topic, generation):
			events, err = p.appendRow(ctx, topic, sending.Anchor, items[done:])
		}
		if err != nil {
			p.fail(topic, generation)
		}
		for range events {
			onResult(done, event.Receipt{Partition: transport.Nowhere, Offset: transport.Nowhere}, err)
			done++
		}
	}
}

// appendRow appends as many items as fit into a row. It returns their number, also after a failure.
func (p *Publisher) appendRow(ctx context.Context, topic, anchor string, items []*engine.Item) (int, error) {
	var (
		ids        pq.StringArray
		bytes, end int64
		youngest   time.Time
		edited     bool
		confirmed  sql.NullTime
	)
	for _, item := range items {
		ids, bytes = append(ids, item.EventID), bytes+item.Size
		edited = edited || item.Parked != nil && item.Parked.Metadata != nil
		if item.CreatedAt.After(youngest) {
			youngest = item.CreatedAt
		}
		if len(ids) == rowEvents || bytes >= rowBytes {
			break
		}
	}
	var own *ownAppend
	if !edited { // a read takes the edits from the audit trail
		own = p.broker.beginAppend(topic, anchor)
	}
	if own != nil {
		defer close(own.answered)
	}
	args := []any{topic, ids, bytes, notBefore(youngest), edited, anchor, p.broker.channel(), strconv.FormatBool(own != nil)}
	if err := p.broker.ask(ctx, appendSQL, args, &end, &confirmed, new(any)); err != nil {
		return len(ids), fmt.Errorf("pgbroker: append to the log: %w", err)
	}
	if own != nil && confirmed.Valid {
		own.confirm(items[:len(ids)], end, confirmed.Time)
	}
	p.broker.announce(topic, end)
	return len(ids), nil
}

// notBefore returns t as a parameter, or infinity if t may be beyond the range of a driver or of PostgreSQL.
func notBefore(t time.Time) any {
	if t.Year() > 9999 {
		return "infinity"
	}
	return t
}

func (p *Publisher) hasFailed(topic string, generation uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return generation <= p.failed[topic]
}

func (p *Publisher) fail(topic string, generation uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.failed[topic] = max(p.failed[topic], generation)
}

// Publish always fails, because the log can only refer to events that a relay has read from the outbox.
func (*Publisher) Publish(string, ...*message.Message) error {
	return fmt.Errorf("%w: %w", errNoRelay, event.ErrTopicUnavailable)
}

// LogSchema returns the broker's schema. Package forwarder knows this publisher by this method.
func (p *Publisher) LogSchema() string { return p.broker.config.Schema }

// Close does nothing, because the publisher holds nothing open.
func (*Publisher) Close() error { return nil }
