package admin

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
	"github.com/millrace-go/millrace/internal/admin/outboxstore"
	"github.com/millrace-go/millrace/internal/process/backoff"
)

//go:embed sql/outbox_discard.sql
var outboxDiscardSQL string

const (
	ownerWait   = 15 * time.Second // for a relay to carry out a discard
	noOwnerWait = 2 * time.Second  // for a relay to claim the shard
	ownerPoll   = 100 * time.Millisecond
)

// pendingIDs returns the events that only their relays can discard.
func pendingIDs(targets []parkedTarget) (ids []string) {
	for _, t := range targets {
		if t.pending {
			ids = append(ids, t.before.EventID)
		}
	}
	return ids
}

// awaitDiscards waits for the relays of the pending events, and corrects the changes that they have not made.
func (c *Client) awaitDiscards(ctx context.Context, changes []admintype.OutboxChange, pending []string) {
	if len(pending) == 0 {
		return
	}
	open := map[string]*admintype.OutboxChange{}
	for n := range changes {
		if id := changes[n].EventID; slices.Contains(pending, id) {
			open[id] = &changes[n]
		}
	}
	why := cmp.Or(c.awaitOwners(ctx, open), errors.New("check that a relay runs, and look at the event again"))
	for _, change := range open {
		change.State, change.Differences, change.Err = "pending", nil, fmt.Errorf("%w: %w", outboxstore.ErrDiscardRequested, why)
	}
}

// awaitOwners removes each event from open when it is discarded or sent.
func (c *Client) awaitOwners(ctx context.Context, open map[string]*admintype.OutboxChange) error {
	for began := time.Now(); ; {
		owned, err := c.lookAtDiscards(ctx, open)
		if waited := time.Since(began); err != nil || len(open) == 0 || waited > ownerWait || !owned && waited > noOwnerWait {
			return err
		}
		if err := backoff.Sleep(ctx, ownerPoll); err != nil {
			return err
		}
	}
}

// lookAtDiscards is one look of awaitOwners. It reports whether a live relay owns the shard of an open event.
func (c *Client) lookAtDiscards(ctx context.Context, open map[string]*admintype.OutboxChange) (owned bool, err error) {
	ids := slices.Collect(maps.Keys(open))
	discarded, err := c.outbox().Parked(ctx, c.db, ids, admintype.ParkedFilter{State: parkedDiscarded, Limit: admintype.MaxParked})
	if err != nil {
		return false, err
	}
	for _, p := range discarded {
		delete(open, p.EventID)
	}
	events, err := c.outbox().Events(ctx, c.db, ids, false)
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

var errDiscardTooLate = fmt.Errorf("%w: it is sent: the discard came too late", outboxstore.ErrNotParked)
