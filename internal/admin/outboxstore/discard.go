package outboxstore

import (
	"cmp"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/internal/process/backoff"
)

//go:embed sql/operator_discard.sql
var outboxDiscardSQL string

const (
	ownerWait   = 15 * time.Second // for a relay to carry out a discard
	noOwnerWait = 2 * time.Second  // for a relay to claim the shard
	ownerPoll   = 100 * time.Millisecond
)

// ActionDiscard is the Action of a Change whose Rule is Discard. Only that change takes events that are not parked.
const ActionDiscard = "discard"

// Discard is the rule that gives an event up.
func Discard(t *Target) error {
	if t.Before.State == StateDiscarded {
		return fmt.Errorf("%w: it is discarded already", ErrWrongState)
	}
	t.After.State, t.After.Blocks, t.After.DueAt = StateDiscarded, false, nil
	return nil
}

// pendingIDs returns the events that only their relays can discard.
func pendingIDs(targets []Target) (ids []string) {
	for _, t := range targets {
		if t.pending {
			ids = append(ids, t.Before.EventID)
		}
	}
	return ids
}

// awaitDiscards waits for the relays of the pending events, and corrects the changes that they have not made.
func (r Reader) awaitDiscards(ctx context.Context, changes []admintype.OutboxChange, pending []string) {
	if len(pending) == 0 {
		return
	}
	open := map[string]*admintype.OutboxChange{}
	for n := range changes {
		if id := changes[n].EventID; slices.Contains(pending, id) {
			open[id] = &changes[n]
		}
	}
	why := cmp.Or(r.awaitOwners(ctx, open), errors.New("check that a relay runs, and look at the event again"))
	for _, change := range open {
		change.State, change.Differences, change.Err = "pending", nil, fmt.Errorf("%w: %w", ErrDiscardRequested, why)
	}
}

// awaitOwners removes each event from open when it is discarded or sent.
func (r Reader) awaitOwners(ctx context.Context, open map[string]*admintype.OutboxChange) error {
	for began := time.Now(); ; {
		owned, err := r.lookAtDiscards(ctx, open)
		if waited := time.Since(began); err != nil || len(open) == 0 || waited > ownerWait || !owned && waited > noOwnerWait {
			return err
		}
		if err := backoff.Sleep(ctx, ownerPoll); err != nil {
			return err
		}
	}
}

// lookAtDiscards is one look of awaitOwners. It reports whether a live relay owns the shard of an open event.
func (r Reader) lookAtDiscards(ctx context.Context, open map[string]*admintype.OutboxChange) (owned bool, err error) {
	ids := slices.Collect(maps.Keys(open))
	discarded, err := r.Parked(ctx, r.db, ids, admintype.ParkedFilter{State: StateDiscarded, Limit: admintype.MaxParked})
	if err != nil {
		return false, err
	}
	for _, p := range discarded {
		delete(open, p.EventID)
	}
	events, err := r.Events(ctx, r.db, ids, false)
	for id, e := range events {
		switch change := open[id]; {
		case change == nil:
		case e.Receipt != nil:
			change.State, change.Differences, change.Err = e.State(), nil, errDiscardTooLate
			delete(open, id)
		case e.Live:
			owned = true
		}
	}
	return owned, err
}

var errDiscardTooLate = fmt.Errorf("%w: it is sent: the discard came too late", ErrNotParked)
