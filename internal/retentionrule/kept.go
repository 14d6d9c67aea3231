package retentionrule

// The reasons for keeping a row. They are the keys of retention.Result.Kept.
const (
	KeptTooYoung     = "too_young"     // not old enough; only rows that the pass read are counted
	KeptUnsettled    = "unsettled"     // no receipt and not discarded
	KeptUnreconciled = "unreconciled"  // no reconciliation has seen it with its receipt
	KeptFlagged      = "flagged"       // a reconciliation found something that is neither repaired nor explained
	KeptNotConsumed  = "not_consumed"  // a consumer of its topic has not finished it
	KeptPoisoned     = "poisoned"      // PoisonQueue has sent it through PostgreSQL, and no consumer has finished it; ForgetTopic gives it up
	KeptUnread       = "unread"        // it was sent through PostgreSQL, and its topic has no consumer; ForgetTopic ends that for good
	KeptReferenced   = "referenced"    // Config.Referenced returned an error, or an event is too large to archive
	KeptNotFinal     = "not_final"     // dead, parked or blocked at its consumer, or a call without outcome
	KeptSkipped      = "skipped"       // a consumer has skipped the event, and now has a route for its type
	KeptNotCommitted = "not_committed" // its consumer's offset or cursor has not passed it, or a record that may be its duplicate
	KeptEvent        = "event_kept"    // its event is still in the outbox, or another topic's message with its UUID has a row
	KeptLocked       = "locked"        // somebody else had it locked, or changed it
	KeptUnconfirmed  = "not_confirmed" // it could go, but the confirmed dry run did not have it
)
