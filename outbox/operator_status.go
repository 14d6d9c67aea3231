package outbox

import (
	"context"
	"time"

	"github.com/millrace-go/millrace/internal/database/outboxdb"
)

// Stats counts the events in each state, exactly and at one moment. It examines every waiting event and counts all receipts, so
// do not call it every second.
func (o *Operator) Stats(ctx context.Context) (Totals, error) {
	t, err := o.operator.Stats(ctx)
	if err != nil {
		return Totals{}, err
	}
	return Totals{
		Pending: t.Pending, Claimed: t.Claimed, Retrying: t.Retrying, Blocked: t.Blocked, Quarantined: t.Quarantined,
		Scheduled: t.Scheduled, Discarded: t.Discarded, Sent: t.Sent, OldestPending: t.OldestPending, Oldest: t.Oldest,
		Paused: convert(t.Paused, func(p outboxdb.Pause) Pause { return Pause(p) }),
		Held:   convert(t.Held, func(h outboxdb.HeldTopic) HeldTopic { return HeldTopic(h) }),
	}, nil
}

// Totals has the number of events in each state.
type Totals struct {
	Pending, Claimed                                     int64 // not sent yet; a claimed event has a relay that is about to send it
	Retrying, Blocked, Quarantined, Scheduled, Discarded int64 // parked
	Sent                                                 int64

	// OldestPending is the age of the oldest pending or claimed event, or 0 if there is none.
	OldestPending time.Duration

	// Oldest has the age of the oldest event for each state that has events, except "sent". A parked event's age counts from when
	// it was parked, a scheduled event's from when it was due.
	Oldest map[string]time.Duration

	Paused []Pause
	Held   []HeldTopic
}

// HeldTopic is a topic that relays hold back while they continue with the other topics.
type HeldTopic struct {
	Topic string `json:"topic"`

	// Reason is "paused" (by an operator), "unavailable" (missing, forbidden or changed) or "stalled" (its events filled the
	// relay's memory and none was acknowledged).
	Reason string `json:"reason"`

	// Held is false after the hold has ended, while the topic catches up.
	Held bool `json:"held"`

	Since     time.Time `json:"since"`
	Failures  int       `json:"failures"`
	LastError string    `json:"last_error"`
	Shards    int       `json:"shards"` // number of shards affected
}

// convert returns nil only for nil, so that an empty list stays [] in JSON.
func convert[From, To any](list []From, one func(From) To) []To {
	if list == nil {
		return nil
	}
	converted := make([]To, len(list))
	for n, element := range list {
		converted[n] = one(element)
	}
	return converted
}
