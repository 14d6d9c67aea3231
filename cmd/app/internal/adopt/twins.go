package adopt

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/components/requeuer"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
)

// twins are poison messages without an id that have equal payloads and metadata. Nothing says which of the topic's equal records
// have failed. So every handled record gets its mark, and a dead letter's id is derived from its record in the poison topic.
// That id stays the same when equal records arrive or expire between two imports.
type twins struct {
	poison   []*poisoned
	requeued []time.Time
	handled  []event.Delivery // at most one for each poison message
	mixed    bool             // the handled records have different keys
}

// changingKeys is the metadata that can differ between a record and the message that a requeuer has made of it.
var changingKeys = []string{requeuer.RetriesKey, delay.DelayedForKey, delay.DelayedUntilKey, event.TraceparentKey, event.TracestateKey}

// likeness is the same for twins and for their records in the consumer's topic.
func likeness(r *kgo.Record) string {
	h := headers(r)
	maps.DeleteFunc(h, func(key, value string) bool {
		return value == "" || strings.HasSuffix(key, "_poisoned") || slices.Contains(changingKeys, key)
	})
	return fmt.Sprintf("%x %q", sha256.Sum256(r.Value), h) // fmt sorts the keys
}

// note takes an equal record of the consumer's topic.
func (t *twins) note(r *kgo.Record, handled bool) {
	if isRequeued(r) {
		t.requeued = append(t.requeued, r.Timestamp)
	}
	if !handled {
		return
	}
	if len(t.handled) < len(t.poison) {
		t.handled = append(t.handled, delivery(r))
	}
	t.mixed = t.mixed || !bytes.Equal(r.Key, t.handled[0].Key)
}

// match lets each requeued record supersede one earlier poison message. The others get the place and key of a handled record,
// unless that key would be a guess.
func (t *twins) match() {
	slices.SortFunc(t.poison, func(a, b *poisoned) int {
		x, y := a.event.Delivery, b.event.Delivery
		return cmp.Or(x.Timestamp.Compare(y.Timestamp), cmp.Compare(x.Offset, y.Offset), cmp.Compare(a.event.ID, b.event.ID))
	})
	slices.SortFunc(t.requeued, time.Time.Compare)
	dead := t.poison
	for _, at := range t.requeued {
		if len(dead) > 0 && !at.Before(dead[0].event.Delivery.Timestamp) {
			dead[0].superseded = true
			dead = dead[1:]
		}
	}
	if t.mixed {
		return
	}
	for n := range min(len(dead), len(t.handled)) {
		dead[n].event.Delivery, dead[n].event.HasDelivery = t.handled[n], true
	}
}
