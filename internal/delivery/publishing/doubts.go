package publishing

// After outbox.ErrOutcomeUnknown, a caller can only publish its message again. With a new random id, that would be a second event whenever
// the first has committed. So the Publisher remembers the id, and gives it to the repeat. The outbox's primary key then admits only one.

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/format/header"
)

// doubtLifetime is how long after its last failure a message counts as a repeat. It frees the ids of callers that have given up.
const doubtLifetime = time.Hour

// doubts has the ids of the events that may have committed. It is safe for concurrent use.
type doubts struct {
	mu sync.Mutex
	of map[string]map[string]*doubt // by subject, and then by fingerprint
}

// doubt has the ids of equal messages, which are separate events.
type doubt struct {
	ids    []string // never empty
	expiry *time.Timer
}

// take returns the id of each message that is a repeat, and "" for the others. It forgets these ids, so that each serves one repeat.
//
// Any other message ends the doubts about its subject, because its caller has moved on. In "open", "closed", "open", the third message
// is no repeat of the first.
func (d *doubts) take(topic string, messages []*message.Message) []string {
	ids := make([]string, len(messages))
	if d.isEmpty() {
		return ids
	}
	for i, msg := range messages {
		ids[i] = d.takeOne(subjectOf(topic, msg), fingerprint(msg))
	}
	return ids
}

func (d *doubts) takeOne(subject, content string) (id string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	found := d.of[subject][content]
	if found == nil {
		for other := range d.of[subject] {
			d.forget(subject, other)
		}
		return ""
	}
	if id, found.ids = found.ids[0], found.ids[1:]; len(found.ids) == 0 {
		d.forget(subject, content)
	}
	return id
}

func (d *doubts) isEmpty() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.of) == 0
}

// keep remembers the id of a message for its repeat.
func (d *doubts) keep(topic string, msg *message.Message, id string) {
	subject, content := subjectOf(topic, msg), fingerprint(msg)
	d.mu.Lock()
	defer d.mu.Unlock()
	kept := &doubt{}
	if equal := d.of[subject][content]; equal != nil {
		equal.expiry.Stop()
		kept.ids = equal.ids
	}
	kept.ids = append(kept.ids, id)
	kept.expiry = time.AfterFunc(doubtLifetime, func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		if d.of[subject][content] == kept {
			d.forget(subject, content)
		}
	})
	if d.of == nil {
		d.of = map[string]map[string]*doubt{}
	}
	if d.of[subject] == nil {
		d.of[subject] = map[string]*doubt{}
	}
	d.of[subject][content] = kept
}

// forget removes one doubt. The caller holds mu.
func (d *doubts) forget(subject, content string) {
	d.of[subject][content].expiry.Stop()
	if delete(d.of[subject], content); len(d.of[subject]) == 0 {
		delete(d.of, subject)
	}
}

// subjectOf is equal for messages with the same topic, UUID and key. Different messages can share a UUID, for example if it is empty or
// is the id of an order.
func subjectOf(topic string, msg *message.Message) string {
	return header.Digest(topic, msg.UUID, msg.Metadata[event.PartitionKeyKey], msg.Metadata[event.AggregateIDKey])
}

// fingerprint is equal for a message and its repeat. A pointer would not do, because decorators copy messages, and neither would the UUID,
// which different messages may share. A tracing decorator gives each call another trace context.
func fingerprint(msg *message.Message) string {
	parts := []string{string(msg.Payload)}
	for _, key := range slices.Sorted(maps.Keys(msg.Metadata)) {
		if key != event.TraceparentKey && key != event.TracestateKey {
			parts = append(parts, key, msg.Metadata[key])
		}
	}
	return header.Digest(parts...)
}
