// Package engine makes a relay's decisions. It does no I/O, so tests can run it through random histories without a database.
//
// The session asks for a plan, does the work, and reports the result:
//
//	PlanRead    -> Take                  read events
//	NextBatch   -> BatchEnded            send them
//	PlanSettle  -> Settled, Unsettle     write receipts
//	PlanPark    -> ParkedRows, Unpark    park events
//	PlanDiscard -> Discarded             discard pending events for an operator
//	PlanRelease -> Released              read the followers of unblocked keys
//	PlanDue     -> TakeDue               read parked events that are due
//	BeginStore  -> EndStore              store frontiers and lanes
//	PlanSweep   -> TakeSwept             find events that reads have missed
//
// An event's position is its number in the outbox, and positions can commit out of order. A frontier says how far a shard has been
// read: a snapshot and a position. To settle an event is to store its receipt or to park it. A batch is events of one topic that go
// to the publisher together. A follower waits behind a parked event of its key.
//
// A held topic has its own frontier in each shard, a lane, and all other topics share the main lane. A probe tests whether a held topic
// takes events again. A canary is an event of another key, sent first to learn whether the broker fails or only one event does.
// To revive an event is to retry it after it was quarantined because relays died while sending it.
//
// An event is late if it committed after the frontier had passed its position. An event beyond the frontier is fresh.
package engine
