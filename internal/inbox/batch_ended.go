package inbox

// This file decides how a shared transaction has ended, if the Batch has not committed it. Usually the Batch has rolled it back, and
// its events can run again. But an effect may have ended it against the rules:
//
//   - The effect has committed. That commit includes the inbox rows of all members, also of those whose effects have not run. Their
//     rows must be deleted, or their events would be lost as duplicates.
//   - The effect has run the statement ROLLBACK. Each later statement has then committed by itself, without an inbox row. A retry
//     would repeat those writes, so the events that may have made them become dead letters, and a person decides.
//
// The inbox rows tell the two cases apart: they still exist only after a commit. batch_repair.go acts on the decision.

// batchEnd is how a shared transaction has ended.
type batchEnd int

const (
	rolledBack          batchEnd = iota // the Batch or an outage has ended it, and nothing has committed
	effectCommitted                     // the commit includes every successful effect, but not its queued rows
	effectCommittedPart                 // the commit may lack successful effects, and some queued rows may be inserted
	effectRolledBack                    // an effect has run ROLLBACK
	endUnknown                          // an effect may have committed, and the database does not say
)

// endSigns is what is known after the Batch has tried to roll a transaction back.
type endSigns struct {
	committed    bool // the inbox rows have been found committed
	lookupFailed bool // the last search for those rows has got no answer

	leftTx         bool // a statement has shown that the session was no longer in the transaction
	noTxAtRollback bool // the Batch's rollback has found no transaction
	hasCulprit     bool // the transaction was over right after a certain effect, so the Batch has run no further one
	cancelled      bool // the transaction's context has ended, which ends the transaction too

	queuedInsertBegun bool // the Batch has begun to insert the effects' queued rows
}

// ending decides how the transaction has ended.
func (s endSigns) ending() batchEnd {
	// After its commit, an effect may have begun a second transaction. The Batch has then rolled back the effects that ran in it. That
	// is ruled out only if the Batch has stopped at the culprit, or if its rollback has found no transaction.
	noneRolledBack := s.hasCulprit || s.noTxAtRollback

	switch {
	case s.committed && noneRolledBack && !s.queuedInsertBegun:
		return effectCommitted
	case s.committed:
		return effectCommittedPart
	case s.leftTx, s.noTxAtRollback:
		return effectRolledBack
	case s.lookupFailed && s.accuseAnEffect():
		return endUnknown
	}
	return rolledBack
}

// accuseAnEffect reports whether anything suggests more than a failed effect or an outage.
func (s endSigns) accuseAnEffect() bool {
	return s.committed || s.leftTx || s.noTxAtRollback || s.hasCulprit && !s.cancelled
}
