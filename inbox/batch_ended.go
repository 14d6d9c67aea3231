package inbox

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"

	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

// An effect that ends a shared transaction, against the rules, harms the other events too. Its commit includes the inbox rows of
// events that have not run. After its ROLLBACK, later effects commit without an inbox row. This file repairs what can be proven,
// and gives the other events up.

// continueAfterCommit is called if all effects have succeeded, but the session has left the transaction. If that was a commit,
// every effect has run once, so the batch can end as usual.
func (t *sharedTx) continueAfterCommit(taken []*member) error {
	committed, err := t.committed(t.ctx, t.tx, taken)
	if err != nil || !committed {
		t.escaped = true
		return infrastructure("batch: check transaction", errors.Join(errEnded, err))
	}
	t.unsafe = true
	for _, m := range taken {
		if m.wrote {
			t.store.reportCommit(&m.event)
		}
	}
	return nil
}

// committed reports whether the inbox rows that the transaction inserted still exist, although it is over.
func (t *sharedTx) committed(ctx context.Context, on postgres.Executor, taken []*member) (bool, error) {
	first := &taken[0].event
	if first.Replayed {
		var done bool
		err := postgres.QueryRow(ctx, on, t.store.query(sliceTakenSQL), first.Consumer, first.ID, first.Claim).Scan(&done)
		return done, err
	}
	rows, err := t.rowsOf(ctx, on, first.Consumer, []string{first.ID})
	return rows[first.ID], err
}

// abandon rolls back after cause. If an effect had ended the transaction before, abandon settles the members that must not run again.
func (t *sharedTx) abandon(taken []*member, cause error) error {
	state := t.rollBack(failure.Usable)
	if !slices.ContainsFunc(taken, func(m *member) bool { return m.wrote }) {
		return cause
	}
	escaped := t.escaped || state == failure.Escaped
	ordinary := !escaped && !t.unsafe && (t.culprit == nil || t.ctx.Err() != nil) // probably an ordinary failure, or an outage
	stopped := func(m *member) bool { return errors.Is(m.ctx.Err(), context.Canceled) }
	limit := postgres.SettleTimeout
	// A database that is only slow gets its time: after an unseen commit, the events that have not run would be lost.
	if ordinary && (t.silent || t.ctx.Err() != nil || state == failure.Lost && slices.ContainsFunc(taken, stopped)) {
		limit = answerTimeout
	}
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	committed, err := t.committed(ctx, t.store.db, taken)
	switch {
	case committed || t.unsafe:
		t.salvage(taken, !t.inserting && (t.culprit != nil || state == failure.Escaped))
	case escaped:
		for _, m := range taken {
			if m == t.culprit || t.culprit == nil && m.wrote {
				t.giveUp(m)
			}
		}
	case err == nil || ordinary:
		return cause
	}
	if err != nil {
		t.reportOpen(taken, err)
	}
	t.unsafe = true
	return infrastructure("batch", errEnded)
}

// salvage settles the members of a transaction that an effect has committed. whole means that each effect that succeeded has
// committed all but its queued rows. Otherwise some effects ran in a later transaction, which was rolled back.
func (t *sharedTx) salvage(taken []*member, whole bool) {
	ctx, cancel := postgres.Settling(context.Background())
	defer cancel()
	// The row of an event that has waited cannot be given back, because its payload is gone.
	keepsRow := func(m *member) bool { return m == t.culprit || m.event.Replayed || whole && m.outcome == Applied }
	loses := func(m *member) bool { return !keepsRow(m) }
	if err := t.undo(ctx, t.store.db, taken, loses); err != nil {
		t.reportOpen(slices.DeleteFunc(slices.Clone(taken), keepsRow), err)
	}
	for _, m := range taken {
		switch {
		case keepsRow(m):
			t.complete(ctx, m)
		case m.wrote:
			t.giveUp(m)
		}
	}
}

// complete inserts the queued rows of a member whose inbox row has committed.
func (t *sharedTx) complete(ctx context.Context, m *member) {
	err := errors.Join(m.err, m.reason)
	if m.outcome == Applied && m.later != nil {
		err = t.store.insertAlone(ctx, m.later)
	}
	m.salvaged = true
	if m.outcome != Applied || err != nil {
		m.outcome, m.err = 0, failure.SelfCommit.Explain(err)
	}
	t.store.reportCommit(&m.event) // the culprit may have rolled back what followed another effect's commit
}

func (t *sharedTx) giveUp(m *member) {
	t.store.giveUp(&m.event)
	m.salvaged, m.outcome, m.err = true, 0, failure.SelfRollback.Explain(nil)
}

// reportOpen logs the events that may have an inbox row without an effect. A delivery would take them for duplicates.
func (t *sharedTx) reportOpen(members []*member, err error) {
	for _, m := range members {
		t.store.logger.Error("A handler ended the transaction of this event's batch; check that the event takes effect",
			fmt.Errorf("%w: %w", failure.ErrEndedByHandler, err), m.event.logFields())
	}
}

// insertAlone inserts queued rows in a transaction of their own.
func (s *Store) insertAlone(ctx context.Context, rows *queue) error {
	if len(rows.runs) == 0 {
		return nil
	}
	return ownTx.Run(ctx, s.db, func(tx *sql.Tx) error { return insertQueued(ctx, tx, []*queue{rows}) })
}
