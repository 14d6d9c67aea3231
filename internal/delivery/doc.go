// Package delivery is the consumer's core. It takes a message from its arrival to its acknowledgement, in four steps:
//
//	identify  identify.go  Which event is this, and for which consumer?
//	admit     admit.go     Once for a delivery: an operator's pause, a crash note. For each attempt: a permit, the end of an outage.
//	attempt   retry.go     Attempts follow each other until one succeeds, or their budget is used up.
//	          attempt.go   Each has a time limit, and survives a panic. It returns a [Result] or an error.
//	          effect.go    Each runs the handler in the transaction of the event's inbox row. routes.go finds that handler.
//	          unrouted.go  Without a handler, the event is skipped, or left to another process.
//	          call_state.go    A rate limit or a call puts a wait or the call between two transactions.
//	          no_transaction.go    With NoTransaction, a user's router is the handler, and the row follows its ack.
//	settle    settle.go    Every way in which a delivery can end. Package fate chooses among them.
//	          park_recovery.go    Parked events get early rounds, so that they continue soon after their fault.
//
// Begin with [Subscription.Emit], which sends a message to a user's router. There, the pipeline's Middleware calls [Subscription.Serve],
// and a [Consumer] runs the steps in order. A [Delivery] carries the state from step to step.
//
// Under Consume, Millrace's own router calls [Consumer.Handle]. Package middleware wraps single steps for a user's own chain.
// A [SliceTaker] identifies and admits many events like a Consumer, and commits them at once. It leaves each failure to the Consumer.
//
// A delivery is one arrival of an event at a consumer. A permit allows one attempt within the consumer's Parallelism. An effect is a
// handler's writes in the transaction of the inbox row. A handler run is one way through the middleware to the route, in one
// transaction, and an event of a call has two. A delivery waits at the throttle for its circuit breaker and its rate limit. A gathered
// skip shares one INSERT with others, and a presumed skip is inserted before middleware has run. Stock means Watermill's own, unchanged.
//
// Do not change the texts of errors, or their prefixes such as "middleware:". Stored dead letters are grouped by those texts.
package delivery
