package outbox

import (
	"cmp"
	"maps"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/followup"
	"github.com/millrace-go/millrace/outbox/internal/stored"
)

// parseLeniently is event.Parse for a pipeline's Publisher. A key that does not fit its column gives the column no value, and is
// stored like any other metadata. So the event is sent as it was published.
func parseLeniently(msg *message.Message, mark followup.Mark) event.Event {
	groups := [][]string{
		{event.VersionKey}, {event.KindKey}, {event.TenantKey}, {event.DeliverAtKey},
		{event.AggregateTypeKey, event.AggregateIDKey, event.AggregateVersionKey},
	}
	if mark.Unindexed {
		groups = groups[:len(groups)-1]
	}
	fitting := message.Metadata{event.IDKey: mark.EventID}
	for _, keys := range groups {
		if group, ok := pick(msg.Metadata, keys); ok {
			maps.Copy(fitting, group)
		}
	}
	e, _ := event.Parse(&message.Message{Metadata: fitting}) // each group has passed
	e.PartitionKey, e.HasPartitionKey = event.Key(msg)
	e.Type = cmp.Or(msg.Metadata[event.TypeKey], msg.Metadata[stored.NameKey])
	e.Type = strings.ToValidUTF8(e.Type[:min(len(e.Type), maxColumnLength)], "")
	if _, own := msg.Metadata[event.DeliverAtKey]; !own {
		e.DeliverAt, _ = delayedUntil(msg.Metadata) // a delay that does not parse is none
	}
	if !e.DeliverAt.After(time.Now()) { // a copied time has passed, and must not take the event out of its order
		e.DeliverAt = time.Time{}
	}
	return e
}

func isLenient(msg *message.Message) bool {
	if msg == nil {
		return false
	}
	mark, _ := followup.MarkOf(msg.Context(), msg.Metadata[event.IDKey])
	return mark.Lenient
}

// pick returns the entries of these keys, and whether there are any and they fit their columns.
func pick(metadata message.Metadata, keys []string) (group message.Metadata, fits bool) {
	if _, ok := metadata[keys[0]]; !ok {
		return nil, false
	}
	group = message.Metadata{event.IDKey: metadata[event.IDKey]}
	for _, key := range keys {
		if group[key] = metadata[key]; len(group[key]) > maxColumnLength {
			return nil, false
		}
	}
	_, err := event.Parse(&message.Message{Metadata: group})
	return group, err == nil
}
