package pgbroker

import (
	"bytes"
	"context"
	"time"

	"github.com/millrace-go/millrace/internal/transport/keyqueue"
	"github.com/millrace-go/millrace/outbox/internal/engine"
)

// ownPatience is how long a reader waits for the answer to an append of its own process. Other relays' events wait meanwhile.
const ownPatience = 25 * time.Millisecond

// ownAppend is an append of this process. A reader that waits at the end of the log takes its events from the relay's memory, because
// reading them back costs the database as much as the append.
//
// Readers get it before the statement is sent. Otherwise the notification could overtake the answer, and start a read.
type ownAppend struct {
	anchor   string
	answered chan struct{} // closed when the fields below are final

	first int64
	at    time.Time
	items []engine.Item // nil unless the database has confirmed that a read would return the same
}

// beginAppend returns nil if no reader of this process waits for the topic's next event.
func (b *Broker) beginAppend(topic, anchor string) *ownAppend {
	own, awaited := &ownAppend{anchor: anchor, answered: make(chan struct{})}, false
	for _, s := range b.subscriptionsWhere(func(s *logSubscription) bool { return s.topic == topic }) {
		if r := s.reader.Load(); r != nil {
			select {
			case r.own <- own:
				awaited = true
			default:
			}
		}
	}
	if !awaited {
		return nil
	}
	return own
}

// confirm copies the items, because the relay still owns them.
func (a *ownAppend) confirm(items []*engine.Item, end int64, at time.Time) {
	a.first, a.at, a.items = end-int64(len(items)), at, make([]engine.Item, len(items))
	for i, item := range items {
		a.items[i] = engine.Item{Event: item.Event, Size: item.Size}
	}
}

// recordsOf returns the append's events as a read would. It returns none if the append is late, unconfirmed, or does not begin at from.
func (s *logSubscription) recordsOf(ctx context.Context, a *ownAppend, anchor string, from int64) []keyqueue.Record {
	select {
	case <-a.answered:
	case <-time.After(ownPatience):
		return nil
	case <-ctx.Done():
		return nil
	}
	if a.anchor != anchor || a.first != from {
		return nil
	}
	records := make([]keyqueue.Record, len(a.items))
	for i, item := range a.items {
		item.Payload = bytes.Clone(item.Payload) // a handler may change it
		r := &records[i]
		r.Offset, r.Time, r.Size = from+int64(i), a.at, item.Size
		s.attach(r, &entry{item: item})
	}
	return records
}
