package reconciliation

// The passes of a run, in their order.
const (
	PassTopic     = "topic"     // the records of every partition, each looked up in the outbox
	PassEvent     = "event"     // the events of the outbox, each with what is known of it
	PassOperation = "operation" // the operations of a ledger.Source, each with its events
	PassReceipt   = "receipt"   // receipts, each looked up in the outbox
	PassInbox     = "inbox"     // rows of the inbox, each looked up in the outbox
	PassSkipped   = "skipped"   // the offsets that each consumer has passed, compared with its inbox
	PassVersion   = "version"   // the versions of each aggregate
	PassTarget    = "target"    // a ledger.Target
	PassCount     = "count"     // an independent count, to check the sum
)

// The values of ledger.Progress.Pass during a repair or a refill.
const (
	PassRepair  = "repair"  // events of a repair, sent or not
	PassArchive = "archive" // events of the archive that the plan of a refill has read
	PassHold    = "hold"    // keys of a refill that are held
	PassRefill  = "refill"  // events of a refill
)
