package reconciliation

// The states of runs.
const (
	RunRunning   = "running"
	RunDone      = "done"
	RunFailed    = "failed"    // its counts did not add up
	RunAbandoned = "abandoned" // it was interrupted and cannot be resumed
)

// The states within the categories. An operation with several events has the state of its least advanced event.
const (
	StateNoEvent        = "no_event"
	StateFailedBySource = "failed_by_source"
	StateDiscarded      = "discarded"
	StateSuperseded     = "superseded"
	StateDone           = "done"
	StateAwaiting       = "awaiting"    // no inbox row yet
	StateExpired        = "expired"     // no inbox row, and the topic deleted the record: use admin.Client.Refill
	StateNoConsumer     = "no_consumer" // nobody reads the topic, and the record has not expired
	StateParked         = "parked"
	StateBlocked        = "blocked"
	StateDead           = "dead"
	StatePending        = "pending"
	StateScheduled      = "scheduled"
	StateRetrying       = "retrying"
	StateRelayBlocked   = "relay_blocked"
	StateQuarantined    = "quarantined"
	StateMissing        = "missing" // acknowledged, and not in the topic
	StateUnknown        = "unknown" // a peer that reads the topic cannot be asked
)

// StateOffsetCommitted is ledger.Consumed on weaker evidence: for at least one reader, only its committed offset says so.
const StateOffsetCommitted = "offset_committed"

// StateCompacted is ledger.Consumed without an inbox row: the topic is compacted, and the consumer has finished a later event of the key instead.
const StateCompacted = "compacted"

// The values of admin.RepairEvent.Result.
const (
	ResendWaiting = "waiting"
	ResendSent    = "sent"
	ResendSkipped = "skipped" // it was sent again before, or is no longer in the outbox, or the repair ended before it
	ResendFailed  = "failed"  // the broker will not take it: that ended the repair
)

// The states of findings, besides ledger.FindingOpen.
const (
	FindingExplained = "explained" // a person gave the reason with "millrace reconcile explain"
	FindingPart      = "part"      // another finding describes the same fault
)
