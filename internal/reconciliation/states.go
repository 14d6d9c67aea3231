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

// The states of findings.
const (
	FindingOpen      = "open"      // a person must act
	FindingExplained = "explained" // a person gave the reason with "millrace reconcile explain"
	FindingPart      = "part"      // another finding describes the same fault
)

// The kinds of findings. If several findings describe one fault, the first in this list stays open and the others get the
// state "part".
const (
	KindNoIntent           = "no_intent"            // an operation without event
	KindPayloadMismatch    = "payload_mismatch"     // a record with the id of an event and another payload
	KindMissingInTopic     = "missing_in_topic"     // acknowledged, and not in the topic
	KindReceiptWithoutRow  = "receipt_without_row"  // a receipt of an event that is not in the outbox
	KindSecondID           = "second_id"            // a record of an unknown id for an event that the outbox has under another
	KindExtraInTopic       = "extra_in_topic"       // a record that no event of the outbox accounts for
	KindEffectWithoutEvent = "effect_without_event" // an inbox row of an event that is not in the outbox
	KindProjectionBehind   = "projection_behind"    // a target below what its consumer has done
	KindProjectionAhead    = "projection_ahead"     // a target above what its consumer has done
	KindVersionGap         = "version_gap"          // a version missing between others of its aggregate
	KindBehindLog          = "behind_log"           // records that a topic deleted before a consumer had read them: admin.Client.Refill
	KindDuplicateOperation = "duplicate_operation"  // a Source lists an id twice, or more operations for a version than it has events
	KindSkipped            = "skipped"              // records below a group's offset that have no inbox row: reset the group, or admin.Client.Refill
	KindUncertainRestore   = "uncertain_restore"    // records whose effects a restore may have lost, and that the consumer could not safely read again
	KindPeerUnreachable    = "peer_unreachable"     // the run could not ask a Peer or about a Reader; it cannot be explained
	KindNotReceived        = "not_received"         // without Kafka: a sent event that a consumer should have by now, and lacks: admin.Client.Refill
)
