package engine

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/format/stored"
)

// Item is an event in the relay's memory.
type Item struct {
	stored.Event
	Position int64
	Late     bool
	Lane     int // index into the lanes of the read that returned it
	Size     int64
	Delay    int64   // milliseconds until it may be sent; 0 = now
	Parked   *Parked // its parked row, if it has one

	Shard    *Shard
	mark     *mark // nil for an event that no read brought
	seq      uint64
	Attempts int
	refused  error         // a refusal, handled when the topic's batches have ended
	Receipt  event.Receipt // partition -1 = the publisher does not tell
	Doubtful bool          // it may have a receipt already, because the answer to a write was lost
}

// Parked is what a relay knows of an event's parked row.
type Parked struct {
	State    string
	Blocks   bool
	Attempts int
	Revision int
	Entry    int64
	Topic    string // override; "" = none
	Metadata []byte // override; nil = none
	version  int64  // of the control row when it came into memory

	Unexplained bool // its error class is ClassUnexplained
}

// States of parked rows.
const (
	StateScheduled   = "scheduled"
	StateRetrying    = "retrying"
	StateBlocked     = "blocked"
	StateQuarantined = "quarantined"
	StateDiscarded   = "discarded"
)

// Place identifies an event. A position is unique only within its shard.
type Place struct {
	Shard    int16
	Position int64
}

// Place returns the event's shard and position.
func (i *Item) Place() Place { return Place{i.Event.Shard, i.Position} }

// OrderKey is a topic and a record key. Events with the same OrderKey must stay in order.
type OrderKey struct{ Topic, Key string }

func (i *Item) orderKey() OrderKey { return OrderKey{i.Topic, i.PartitionKey.String} }

// keyed reports whether the event has a key. An event without a key never blocks and is never blocked.
func (i *Item) keyed() bool { return i.PartitionKey.Valid }

// wasRefused reports whether the event is in memory for another attempt after a refusal.
func (i *Item) wasRefused() bool {
	return i.Parked != nil && i.Parked.State == StateRetrying && i.Parked.Attempts > 0
}

// Destination returns the topic that the event is sent to.
func (i *Item) Destination() string {
	if i.Parked != nil && i.Parked.Topic != "" {
		return i.Parked.Topic
	}
	return i.Topic
}

// Outgoing builds the message to send: the published message with the edits of operators. Its errors are permanent.
func (i *Item) Outgoing() (*message.Message, error) {
	msg, err := i.Message()
	if err == nil && i.Parked != nil && i.Parked.Metadata != nil {
		var changes map[string]*string
		if err = json.Unmarshal(i.Parked.Metadata, &changes); err != nil {
			err = fmt.Errorf("metadata override: %w", err)
		}
		stored.Apply(msg.Metadata, changes)
	}
	if err != nil {
		return nil, event.Permanent(fmt.Errorf("outbox: event %s %w: %w", i.EventID, errDecode, err))
	}
	return msg, nil
}

// failure says why an event was parked. It is stored, so it never includes the event's content.
type failure struct{ Stage, Class, Text string }

// errDecode marks an error in the stored row, as opposed to an error of the broker.
var errDecode = errors.New("cannot be decoded")

func failureOf(err error) failure {
	f := failure{Stage: "publish", Class: event.Class(err), Text: shorten(err.Error())}
	if errors.Is(err, errDecode) {
		f.Stage, f.Class = "decode", "undecodable"
	}
	if isLasting(err) {
		f.Class = ClassUnexplained
	}
	f.Class = cmp.Or(f.Class, "refused")
	return f
}

const maxErrorLength = 500

// shorten turns an error text into one line of at most maxErrorLength bytes.
func shorten(text string) string {
	text = strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, strings.ToValidUTF8(text, "?"))
	if len(text) > maxErrorLength {
		text = strings.ToValidUTF8(text[:maxErrorLength-3], "") + "..."
	}
	return text
}

// inVersionOrder sorts each aggregate's events by version, within the slots that they occupy. A cached sequence can assign
// positions against the order of commits.
func inVersionOrder(items []*Item) []*Item {
	var last map[string]*Item // by id only: equal ids of different types just cause a needless sort
	sorted := true
	for _, i := range items {
		if i.AggregateVersion == 0 {
			continue
		}
		if last == nil {
			last = make(map[string]*Item, len(items))
		}
		if before := last[i.AggregateID]; before != nil && i.AggregateVersion < before.AggregateVersion {
			sorted = false
			break
		}
		last[i.AggregateID] = i
	}
	if sorted {
		return items
	}
	places := map[Aggregate][]int{}
	for n, i := range items {
		if i.AggregateVersion != 0 {
			a := Aggregate{i.AggregateType, i.AggregateID}
			places[a] = append(places[a], n)
		}
	}
	out := slices.Clone(items)
	for _, at := range places {
		ordered := slices.Clone(at)
		slices.SortStableFunc(ordered, func(a, b int) int { return int(items[a].AggregateVersion - items[b].AggregateVersion) })
		for n, from := range ordered {
			out[at[n]] = items[from]
		}
	}
	return out
}
