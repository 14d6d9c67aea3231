package outbox

import (
	"context"
	"time"

	"github.com/millrace-go/millrace/internal/database/outboxdb"
)

// Pause names a topic, or an aggregate in all topics, whose events no relay sends.
type Pause struct {
	Topic         string    `json:"topic,omitempty"`
	AggregateType string    `json:"aggregate_type,omitempty"`
	AggregateID   string    `json:"aggregate_id,omitempty"`
	Reason        string    `json:"reason"`
	Actor         string    `json:"actor"`     // set by Operator.Pause
	PausedAt      time.Time `json:"paused_at"` // set by the database
}

// Validate returns an error that lists every invalid field.
func (p Pause) Validate() error { return outboxdb.Pause(p).Validate() }

// String names the paused topic or aggregate.
func (p Pause) String() string { return outboxdb.Pause(p).String() }

// Pause stops all relays from sending the events of a topic or aggregate until Resume. Events in flight are finished. The pause
// survives restarts of the relays.
//
// It returns ErrPaused if the pause exists already. A dry run only checks whether the call would succeed.
func (o *Operator) Pause(ctx context.Context, p Pause, dryRun bool) error {
	return o.operator.Pause(ctx, outboxdb.Pause(p), dryRun)
}

// Resume ends a pause, and the waiting events are sent in order. p.Reason is written to the audit.
//
// It returns ErrNotPaused if there is no such pause. A dry run only checks whether the call would succeed.
func (o *Operator) Resume(ctx context.Context, p Pause, dryRun bool) error {
	return o.operator.Resume(ctx, outboxdb.Pause(p), dryRun)
}
