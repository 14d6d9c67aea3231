package failure

// Facts is all that is known about one failed attempt.
type Facts struct {
	Step    Step
	Error   Kind
	Tx      TxState
	Company Company

	// TimedOut means that the effect's time ran out. Stopped means that its context was cancelled before that.
	TimedOut, Stopped bool
	// Excused means that the effect did not get its time, because it started late or the database was silent.
	Excused bool
	// Starved means that its time ran out while it waited for a connection that other handlers held.
	Starved bool
	// Answers means that the database answered on another connection. It is only asked after Lost.
	Answers bool
	// RanThrough means that the database answers, and has not restarted since the transaction began. It is only asked if a successful
	// effect has left its connection closed.
	RanThrough bool
}

// Step is the part of an attempt that failed.
type Step int

// The steps of an attempt.
const (
	Effect Step = iota // the handler, or the insert of its queued rows
	Finish             // a statement of the inbox after a successful effect, or a COMMIT that certainly had no effect
	Commit             // a COMMIT that may have had an effect
)

// TxState is the state in which the attempt left the inbox's transaction.
type TxState int

// The states of a transaction. Every error of a statement aborts the transaction that it occurs in. So Usable and Aborted tell
// whether an error came from the inbox's connection.
const (
	Usable    TxState = iota
	Aborted           // a statement failed
	Busy              // rows or batch results are still open
	Ended             // the handler or a time limit rolled it back
	Lost              // its connection is gone
	Committed         // the handler committed it, with the inbox row
	Escaped           // the handler rolled it back in SQL, so each later statement committed by itself
)

// Company says who else used the transaction.
type Company int

// The places of an effect in a transaction.
const (
	Alone       Company = iota
	First               // in a batch, with a savepoint, and no earlier effect has succeeded
	Behind              // in a batch, with a savepoint, after effects that may have left settings and locks
	Unprotected         // in a batch without savepoints, where an earlier effect may also have aborted the transaction
)

// Verdict is what a failed attempt means.
type Verdict int

// The event is at fault, so the attempt counts.
const (
	Failed       Verdict = iota // the error is the handler's own
	OutOfTime                   // the handler used up its time
	RowsOpen                    // the handler did not close its rows
	Ignored                     // the handler ignored the error of a statement
	Dropped                     // the handler ignored a cancelled statement, for which the driver closed the connection
	RolledBack                  // the transaction ended before the inbox could commit it
	SelfCommit                  // the event counts as handled, so it must not run again
	SelfRollback                // a part of the effect may have committed, so it must not run again

	// The database is at fault. The event waits without a limit.

	Outage         // the error says so itself
	LockWait       // another transaction holds a lock
	NoTime         // the effect did not get its time
	ConnectionLost // and the database does not answer
	Unknown        // the next delivery finds out whether the commit happened

	// The cause is open. The event is tried again, and no attempt counts.

	Doubt      // the error usually passes, but the event may cause it
	Again      // in the batch, with a savepoint for each effect
	AgainAlone // in a transaction of its own
)

// Judge decides what a failed attempt means. The first rule that applies wins.
func Judge(f Facts) Verdict {
	switch {
	case f.Tx == Committed:
		return SelfCommit
	case f.Tx == Escaped:
		return SelfRollback
	case f.Step == Commit:
		return Unknown
	case f.Step == Finish:
		return afterEffect(f)
	}

	// In a batch, only a panic and a timeout are certain to be the effect's own. An effect that asks to wait must not run again.
	if f.Company != Alone && f.Error != Unwound && f.Error != Postponed && (f.Excused || !f.TimedOut && !f.Stopped) {
		switch {
		case f.Error == Conflict, f.Error == LockTimeout: // the locks of its own batch may be the cause
			return AgainAlone
		case f.Company == Unprotected:
			return Again
		case f.Company == Behind, f.Tx != Usable, f.Error.DependsOnSource(), f.Error == SessionEnded:
			return AgainAlone
		}
	}

	switch {
	case f.Error == Permanent, f.Error == Postponed:
		return Failed
	case f.Error == CancelledWait && f.Tx != Usable: // on another connection, it may have waited for this very transaction
		return LockWait
	case f.TimedOut && (f.Excused || f.Starved):
		return NoTime
	case f.TimedOut: // before Lost, because both drivers drop the connection of a statement that times out
		return OutOfTime
	case f.Tx == Busy, f.Error == BadConn && (f.Tx == Usable || f.Tx == Aborted):
		return RowsOpen
	case f.Tx == Lost && (f.Stopped || !f.Answers):
		return ConnectionLost
	case f.Error == Declared:
		return Outage
	case f.Error == LockTimeout:
		return LockWait
	case f.Error == Conflict,
		f.Error == Refused && f.Tx != Usable,
		f.Error == SessionEnded && f.Tx == Lost,
		f.Error.infrastructure() && f.Tx == Ended:
		return Doubt
	}
	return Failed // also another connection's outage, or an unreachable webhook would block the partition
}

// afterEffect judges a failure that follows a successful effect. What the effect left behind shows there first.
func afterEffect(f Facts) Verdict {
	switch {
	case f.Tx == Busy:
		return RowsOpen
	case f.Tx == Aborted:
		return Ignored
	case f.Tx == Ended && f.TimedOut && f.Excused:
		return NoTime
	case f.Tx == Ended && f.TimedOut:
		return OutOfTime
	case f.Tx == Ended:
		return RolledBack
	case f.Tx == Lost && f.RanThrough:
		return Dropped
	case f.Tx == Lost:
		return ConnectionLost
	case f.Error == Declared:
		return Outage
	case f.Error == LockTimeout, f.Error == CancelledWait:
		return LockWait
	case f.Error.infrastructure():
		return Doubt
	}
	return Failed // for example a deferred constraint
}

// DependsOnSource reports whether the verdict depends on the connection that the error came from. Only then does Judge tell Usable
// from Aborted after an effect, so only then is it worth a statement to find out.
func (k Kind) DependsOnSource() bool { return k == Refused || k == CancelledWait }
