package inbox

// This file rolls a shared transaction back, and limits the damage if an effect has ended it against the rules. There are two
// cases:
//
//   - The effect has committed. That commit includes the inbox rows of all members, also of those whose effects have not run. Their
//     rows must be deleted, or their events would be lost as duplicates.
//   - The effect has run the statement ROLLBACK. Each later statement has then committed by itself, without an inbox row. A retry
//     would repeat those writes, so the events that may have made them become dead letters, and a person decides.
//
// The inbox rows tell the two cases apart: they still exist only after a commit.

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

// continueAfterCommit is called if all effects have succeeded, but the session has left the transaction. If an effect has
// committed, every effect has still run exactly once, so the batch can end as usual. Otherwise continueAfterCommit returns an
// error.
func (t *sharedTx) continueAfterCommit(taken []*member) error {
	committed, err := t.committed(t.ctx, t.tx, taken)
	if err != nil || !committed {
		t.sessionLeftTx = true
		return infrastructure("batch: check transaction", errors.Join(errEnded, err))
	}
	t.committedByEffect, t.endedByEffect = true, true
	for _, m := range taken {
		if m.mayHaveWritten {
			t.store.reportCommit(&m.event)
		}
	}
	return nil
}

// committed reports whether the transaction, which is over, has committed its inbox rows. They commit together, so it looks only at
// the first.
func (t *sharedTx) committed(ctx context.Context, on postgres.Executor, taken []*member) (bool, error) {
	first := &taken[0].event
	if first.Replayed { // its row has existed before the transaction, so only its state and claim can show the commit
		var done bool
		err := postgres.QueryRow(ctx, on, t.store.SQL(sliceTakenSQL), first.Consumer, first.ID, first.Claim).Scan(&done)
		return done, err
	}
	rows, err := t.rowsOf(ctx, on, first.Consumer, []string{first.ID})
	return rows[first.ID], err
}

// abandon rolls the transaction back after the error cause. Usually that is all, and abandon returns cause. But if an effect had
// ended the transaction before, abandon gives a final result to each member that must not run again, and returns errEnded.
func (t *sharedTx) abandon(taken []*member, cause error) error {
	state := t.rollBack(failure.Usable) // stays Usable unless the rollback shows something else
	anyWrote := slices.ContainsFunc(taken, func(m *member) bool { return m.mayHaveWritten })
	if !anyWrote { // no effect has run, or savepoints have undone them all
		return cause
	}
	// Either an earlier statement or the rollback can show that the session had left the transaction.
	leftTx := t.sessionLeftTx || state == failure.Escaped
	// The culprit is the member after whose effect the transaction was over. A cancelled context ends the transaction too, so that
	// effect is only suspected if the context is still alive.
	suspected := t.culprit != nil && t.ctx.Err() == nil
	ordinary := !leftTx && !t.committedByEffect && !suspected // nothing suggests more than a failed effect or an outage

	// Look for a commit in any case, because an effect may have committed and then begun another transaction.
	limit := t.lookupLimit(taken, state, ordinary)
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	committed, err := t.committed(ctx, t.store.db, taken)
	switch {
	case committed || t.committedByEffect:
		// After the commit, an effect may have begun a second transaction, whose writes were rolled back just now. abandon assumes that
		// there was none if the batch has stopped at the culprit, or if the rollback has found no transaction.
		endIsKnown := t.culprit != nil || state == failure.Escaped
		successesCommitted := !t.queuedInsertBegun && endIsKnown
		t.salvage(taken, successesCommitted)
	case leftTx: // the session has left the transaction, and no commit was found: an effect has run ROLLBACK
		t.giveUpAfterRollback(taken)
	case err == nil || ordinary: // the lookup has found no commit, or it has failed while no effect is suspected
		return cause
	}
	// An effect has ended the transaction, or is suspected of it. If the lookup has failed, nobody knows what has committed.
	if err != nil {
		t.reportUncertain(taken, err)
	}
	t.endedByEffect = true // the Batch shares no more transactions after this
	return infrastructure("batch", errEnded)
}

// lookupLimit returns how long abandon waits to learn whether an effect has committed. A database that is only slow gets the full
// time, because after an unnoticed commit, the events that have not run would be lost. The wait is short only if the failure is
// ordinary, and the database seems to be down or the process is stopping.
func (t *sharedTx) lookupLimit(taken []*member, state failure.TxState, ordinary bool) time.Duration {
	if !ordinary {
		return postgres.SettleTimeout
	}
	stopped := func(m *member) bool { return errors.Is(m.ctx.Err(), context.Canceled) }
	cancelled := t.ctx.Err() != nil
	lostInShutdown := state == failure.Lost && slices.ContainsFunc(taken, stopped)
	if t.databaseSilent || cancelled || lostInShutdown {
		return answerTimeout
	}
	return postgres.SettleTimeout
}

// giveUpAfterRollback makes a dead letter of the event whose effect has run ROLLBACK. If that effect is unknown, it does so for
// each event whose effect has run.
func (t *sharedTx) giveUpAfterRollback(taken []*member) {
	for _, m := range taken {
		suspect := t.culprit == nil && m.mayHaveWritten
		if m == t.culprit || suspect {
			t.giveUp(m)
		}
	}
}

// salvage decides about each member of a transaction that an effect has committed. A member keeps its inbox row if its effect is
// known to be part of that commit. Every other member loses its row. If its effect has not run, it is then handled again. If its
// effect has run, nobody knows whether the writes have committed, so it becomes a dead letter.
//
// successesCommitted means that each successful effect has committed, except for its queued rows. It is false if some effects may
// have run in a later transaction, which was rolled back, or if the insert of the queued rows has begun.
func (t *sharedTx) salvage(taken []*member, successesCommitted bool) {
	ctx, cancel := postgres.Settling(context.Background())
	defer cancel()
	keepsRow := func(m *member) bool {
		cannotRunAgain := m.event.Replayed // taking the event has removed its payload from the row
		effectCommitted := successesCommitted && m.outcome == Applied
		return m == t.culprit || cannotRunAgain || effectCommitted
	}
	losesRow := func(m *member) bool { return !keepsRow(m) }
	if err := t.deleteInboxRows(ctx, t.store.db, taken, losesRow); err != nil {
		notDeleted := slices.DeleteFunc(slices.Clone(taken), keepsRow)
		t.reportUncertain(notDeleted, err)
	}
	for _, m := range taken {
		switch {
		case keepsRow(m):
			t.complete(ctx, m)
		case m.mayHaveWritten:
			t.giveUp(m)
		}
	}
}

// complete finishes a member that keeps its inbox row. If its effect has succeeded, complete inserts the rows that the effect has
// queued. If the effect or that insert has failed, the member gets a permanent error, because its row now prevents a retry.
func (t *sharedTx) complete(ctx context.Context, m *member) {
	err := errors.Join(m.err, m.fallbackReason) // the error of a failed effect is in one of the two
	if m.outcome == Applied && m.queuedRows != nil {
		err = t.store.insertAlone(ctx, m.queuedRows)
	}
	m.resultIsFinal = true
	if m.outcome != Applied || err != nil {
		m.outcome, m.err = 0, failure.SelfCommit.Explain(err)
	}
	// Log every such member, and not only the culprit. An earlier effect may have committed, and the culprit may only have rolled
	// back what followed.
	t.store.reportCommit(&m.event)
}

// giveUp stores the member's event as a dead letter, and gives the member a permanent error.
func (t *sharedTx) giveUp(m *member) {
	t.store.giveUp(&m.event)
	m.resultIsFinal = true
	m.outcome, m.err = 0, failure.SelfRollback.Explain(nil)
}

// reportUncertain logs the events that may have an inbox row without an effect. Their next delivery would count as a duplicate, so
// a person must check them.
func (t *sharedTx) reportUncertain(members []*member, err error) {
	for _, m := range members {
		t.store.logger.Error("A handler ended the transaction of this event's batch; check that the event takes effect",
			fmt.Errorf("%w: %w", failure.ErrEndedByHandler, err), m.event.logFields())
	}
}

// insertAlone inserts queued rows in a transaction of their own.
func (s *Store) insertAlone(ctx context.Context, rows *queue) error {
	if len(rows.groups) == 0 {
		return nil
	}
	return ownTx.Run(ctx, s.db, func(tx *sql.Tx) error { return insertQueued(ctx, tx, []*queue{rows}) })
}
