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
// An event is late if it committed after the frontier had passed its position. An event beyond the frontier is fresh.
package engine
