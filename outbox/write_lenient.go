package outbox

import (
	"cmp"
	"context"
	"maps"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/lenient"
	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/format/stored"
)

// lenientWriter implements lenient.Writer.
type lenientWriter struct{ of *ContextPublisher }

func (l lenientWriter) Write(topic string, messages []*message.Message) error {
	tx, err := l.of.txFor(messages)
	if err != nil {
		return err
	}
	w := l.of.writer
	messages, steps := w.startSteps(topic, messages)
	err = w.each(tx, topic, messages, lenientParser(false), func(ctx context.Context, part insertion) error { return w.insert(ctx, tx, part) })
	endSteps(steps, nil, err)
	return err
}

func (l lenientWriter) WriteUntilConflict(topic string, messages []*message.Message, options lenient.Options) (written int, storedID string, err error) {
	tx, err := l.of.txFor(messages)
	if err != nil {
		return 0, "", err
	}
	w := l.of.writer
	messages, steps := w.startSteps(topic, messages)
	left, err := w.publishUntilConflict(tx, topic, messages, lenientParser(options.Unindexed), options.LimitIdle)
	endSteps(steps, left, err)
	if len(left) > 0 {
		storedID = left[0].StoredID
	}
	return len(messages) - len(left), storedID, err
}

func lenientParser(unindexed bool) parser {
	return func(msg *message.Message) (event.Event, error) { return parseLeniently(msg, unindexed), nil }
}

// parseLeniently is event.Parse for a pipeline's Publisher. A key that does not fit its column gives the column no value, and is
// stored like any other metadata. So the event is sent as it was published.
func parseLeniently(msg *message.Message, unindexed bool) event.Event {
	groups := [][]string{
		{event.VersionKey}, {event.KindKey}, {event.TenantKey}, {event.DeliverAtKey},
		{event.AggregateTypeKey, event.AggregateIDKey, event.AggregateVersionKey},
	}
	if unindexed {
		groups = groups[:len(groups)-1]
	}
	fitting := message.Metadata{event.IDKey: msg.Metadata[event.IDKey]}
	for _, keys := range groups {
		if group, ok := pick(msg.Metadata, keys); ok {
			maps.Copy(fitting, group)
		}
	}
	e, _ := event.Parse(&message.Message{Metadata: fitting}) // each group has passed
	e.PartitionKey, e.HasPartitionKey = event.Key(msg)
	e.Type = cmp.Or(msg.Metadata[event.TypeKey], msg.Metadata[stored.NameKey])
	e.Type = strings.ToValidUTF8(e.Type[:min(len(e.Type), outboxdb.MaxColumnLength)], "")
	if _, own := msg.Metadata[event.DeliverAtKey]; !own {
		e.DeliverAt, _ = delayedUntil(msg.Metadata) // a delay that does not parse is none
	}
	if !e.DeliverAt.After(time.Now()) { // a copied time has passed, and must not take the event out of its order
		e.DeliverAt = time.Time{}
	}
	return e
}

// pick returns the entries of these keys, and whether there are any and they fit their columns.
func pick(metadata message.Metadata, keys []string) (group message.Metadata, fits bool) {
	if _, ok := metadata[keys[0]]; !ok {
		return nil, false
	}
	group = message.Metadata{event.IDKey: metadata[event.IDKey]}
	for _, key := range keys {
		if group[key] = metadata[key]; len(group[key]) > outboxdb.MaxColumnLength {
			return nil, false
		}
	}
	_, err := event.Parse(&message.Message{Metadata: group})
	return group, err == nil
}
