package outboxstore

import (
	"context"
	"database/sql"
	_ "embed"
	"fmt"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/process/backoff"
)

//go:embed sql/operator_discard.sql
var operatorDiscardSQL string

// ErrDiscardRequested means that Discard has asked the relay to discard an unsent event, but the relay has not done so yet. The request
// stays stored. The relay that owns the event's shard will carry it out, unless it sends the event first. The error also matches
// ErrNotParked.
var ErrDiscardRequested = fmt.Errorf("%w: the discard is requested, but no relay has carried it out yet", ErrNotParked)

const (
	actionDiscard = "discard"

	ownerWait   = 15 * time.Second // for a relay to carry out a discard
	noOwnerWait = 2 * time.Second  // for a relay to claim the shard
	ownerPoll   = 100 * time.Millisecond
)

// Discard gives up events: they are never sent again and stop blocking their key. You cannot undo this. It works in every state
// except sent and discarded. An earlier attempt whose answer was lost may have reached the broker.
//
// Operation.EventIDs may name events that are not parked. The relay that owns the shard discards these, and Discard waits up to 15 s
// for that. Change.Err is ErrNotParked if the event was sent first, and ErrDiscardRequested if the wait or ctx ended first.
func (o *Operator) Discard(ctx context.Context, op Operation) ([]Change, error) {
	pending := map[string]bool{}
	changes, err := o.operate(ctx, actionDiscard, op, func(t *operatorTarget) error {
		if t.before.State == stateDiscarded {
			return fmt.Errorf("%w: it is discarded already", ErrWrongState)
		}
		if t.pending {
			pending[t.before.EventID] = true
		}
		t.after.State, t.after.Blocks, t.after.DueAt = stateDiscarded, false, nil
		return nil
	})
	if err != nil || op.DryRun || len(pending) == 0 {
		return changes, err
	}
	open := map[string]*Change{}
	for n, c := range changes {
		if pending[c.EventID] {
			open[c.EventID] = &changes[n]
		}
	}
	err = o.awaitOwners(ctx, open)
	for _, c := range open {
		c.State, c.Differences, c.Err = "pending", nil, fmt.Errorf("%w: check that a relay runs, and look at the event again", ErrDiscardRequested)
		if err != nil {
			c.Err = fmt.Errorf("%w: %w", ErrDiscardRequested, err)
		}
	}
	return changes, nil
}

// requestDiscards stores the requests for the pending targets.
func (o *Operator) requestDiscards(ctx context.Context, tx *sql.Tx, ids []string) error {
	if len(ids) == 0 {
		return nil
	}
	_, err := tx.ExecContext(ctx, o.sql(operatorDiscardSQL), pq.Array(ids))
	return outboxdb.Explain(err)
}

// awaitOwners removes each event from open when it is discarded or sent.
func (o *Operator) awaitOwners(ctx context.Context, open map[string]*Change) error {
	for began := time.Now(); ; {
		owned, err := o.lookAtDiscards(ctx, open)
		if waited := time.Since(began); err != nil || len(open) == 0 || waited > ownerWait || !owned && waited > noOwnerWait {
			return err
		}
		if err := backoff.Sleep(ctx, ownerPoll); err != nil {
			return err
		}
	}
}

// lookAtDiscards is one look of awaitOwners. It reports whether a live relay owns the shard of an open event.
func (o *Operator) lookAtDiscards(ctx context.Context, open map[string]*Change) (owned bool, err error) {
	ids := make([]string, 0, len(open))
	for id := range open {
		ids = append(ids, id)
	}
	discarded, err := o.reader.Parked(ctx, o.db, ids, Filter{State: stateDiscarded, Limit: MaxParked})
	if err != nil {
		return false, err
	}
	for _, p := range discarded {
		delete(open, p.EventID)
	}
	events, err := o.reader.Events(ctx, o.db, ids, false)
	for id, e := range events {
		switch c := open[id]; {
		case c == nil:
		case e.Receipt != nil:
			c.State, c.Differences, c.Err = e.State(), nil, errTooLate
			delete(open, id)
		case e.Live:
			owned = true
		}
	}
	return owned, err
}

var errTooLate = fmt.Errorf("%w: it is sent: the discard came too late", ErrNotParked)
