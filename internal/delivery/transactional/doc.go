// Package transactional runs a consumer in transactional mode: it sends messages to a user's Watermill router, and judges its acks.
//
// A [Subscription] emits a copy of each message. On the router, one of two things calls package delivery: the pipeline's Middleware, or the
// Dedup and DeadLetter of a chain that the user has built. The user's other middleware stands around those, and may turn a failure into an
// ack. So an ack is passed on to the subscriber only if the inbox has the event, or if nothing has interrupted the delivery.
//
// A messageState in each message's context has the delivery.Handover, and tells the Subscription whether the inbox has stored the event.
//
// Read the files in this order:
//
//	subscription.go        emits a message, and passes its answer back
//	message_state.go       what connects a Subscription to the middleware on the router
//	verdict.go             whether the router's ack counts
//	middleware.go          the inside of the pipeline's Middleware
//	changed_payload.go     earlier middleware that replaces the payload
//	own_chain.go           what a user's own chain reports
//	rehearsal.go           the test kit's second run of a handler
//	skipper.go             the events that the consumer's Types keep from the router
//	at_least_once_rows.go  the rows that the consumer stored in at-least-once mode
package transactional
