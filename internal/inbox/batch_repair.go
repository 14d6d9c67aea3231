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

// repair limits the damage after an effect has ended a shared transaction against the rules. batch_ended.go says how it has ended.
type repair struct {
	rows    *inboxRows
	taken   []*member
	culprit *member // the member after whose effect the transaction was over; nil if that is unknown
}

// run gives a final result to each member that must not run again. lookupErr is set if the search for a commit has failed.
func (r repair) run(end batchEnd, lookupErr error) {
	switch end {
	case effectCommitted, effectCommittedPart:
		r.afterCommit(end == effectCommitted)
	case effectRolledBack:
		r.afterRollback()
	case rolledBack, endUnknown: // nothing is known that could be repaired
	}
	if lookupErr != nil { // nobody knows what has committed
		r.reportUncertain(r.taken, lookupErr)
	}
}

// afterRollback makes a dead letter of the event whose effect has run ROLLBACK. If that effect is unknown, it does so for each
// event whose effect has run.
func (r repair) afterRollback() {
	for _, m := range r.taken {
		suspect := r.culprit == nil && m.mayHaveWritten
		if m == r.culprit || suspect {
			r.giveUp(m)
		}
	}
}

// afterCommit lets a member keep its inbox row if its effect is known to be part of the commit. Every other member loses its row.
// If its effect has not run, it is then handled again. If its effect has run, nobody knows whether the writes have committed, so it
// becomes a dead letter.
//
// successesCommitted means that each successful effect has committed, except for its queued rows.
func (r repair) afterCommit(successesCommitted bool) {
	ctx, cancel := postgres.Settling(context.Background())
	defer cancel()
	keepsRow := func(m *member) bool {
		cannotRunAgain := m.event.Replayed // taking the event has removed its payload from the row
		return m == r.culprit || cannotRunAgain || successesCommitted && m.outcome == Applied
	}
	losesRow := func(m *member) bool { return !keepsRow(m) }
	if err := r.rows.remove(ctx, r.rows.store.db, r.taken, losesRow); err != nil {
		notDeleted := slices.DeleteFunc(slices.Clone(r.taken), keepsRow)
		r.reportUncertain(notDeleted, err)
	}
	for _, m := range r.taken {
		switch {
		case keepsRow(m):
			r.complete(ctx, m)
		case m.mayHaveWritten:
			r.giveUp(m)
		}
	}
}

// complete finishes a member that keeps its inbox row. If its effect has succeeded, complete inserts the rows that the effect has
// queued. If the effect or that insert has failed, the member gets a permanent error, because its row now prevents a retry.
func (r repair) complete(ctx context.Context, m *member) {
	err := errors.Join(m.err, m.fallbackReason) // the error of a failed effect is in one of the two
	if m.outcome == Applied && m.queuedRows != nil {
		err = r.insertAlone(ctx, m.queuedRows)
	}
	m.resultIsFinal = true
	if m.outcome != Applied || err != nil {
		m.outcome, m.err = 0, failure.SelfCommit.Explain(err)
	}
	// Log every such member, and not only the culprit. An earlier effect may have committed, and the culprit may only have rolled
	// back what followed.
	r.rows.store.reportCommit(&m.event)
}

// giveUp stores the member's event as a dead letter, and gives the member a permanent error.
func (r repair) giveUp(m *member) {
	r.rows.store.giveUp(&m.event)
	m.resultIsFinal = true
	m.outcome, m.err = 0, failure.SelfRollback.Explain(nil)
}

// reportUncertain logs the events that may have an inbox row without an effect. Their next delivery would count as a duplicate, so
// a person must check them.
func (r repair) reportUncertain(members []*member, err error) {
	for _, m := range members {
		r.rows.store.logger.Error("A handler ended the transaction of this event's batch; check that the event takes effect",
			fmt.Errorf("%w: %w", failure.ErrEndedByHandler, err), m.event.logFields())
	}
}

// insertAlone inserts queued rows in a transaction of their own.
func (r repair) insertAlone(ctx context.Context, rows *queue) error {
	if len(rows.groups) == 0 {
		return nil
	}
	return ownTx.Run(ctx, r.rows.store.db, func(tx *sql.Tx) error { return insertQueued(ctx, tx, []*queue{rows}) })
}
