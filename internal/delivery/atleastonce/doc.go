// Package atleastonce runs a consumer in at-least-once mode (NoTransaction): the inbox row follows the ack of the user's router.
//
// It uses the same delivery.Consumer as any other consumer, with the router as its handler. Only the attempt differs:
//
//	ask     The inbox says whether the event is new, a duplicate, or blocked.
//	handle  The router gets a copy of the message, and acks or nacks it. No connection is held meanwhile.
//	store   The inbox row follows the ack. Rows wait briefly to share one INSERT.
//
// Begin with subscription.go and visit.go, which connect the parts. Each other file has one part, and its state:
//
//	row_id.go      the id of an event's row
//	memo.go        what the process remembers of an unfinished event
//	key_place.go   a message's place among those of its key
//	ask.go         whether an event needs its handler
//	lookahead.go   the waiting events that are known to be new
//	skip.go        the events that the consumer's Types keep from the router
//	router.go      one run of the handler; error_note.go has what its ack or nack does not show
//	failure.go     what follows a nack
//	stuck.go       the events that operators must see
//	rows.go        the rows of handled events; insert.go has their statement, and allowance.go limits how many may wait
//
// All that state is in memory. Losing it costs repeats and statements, but no event.
package atleastonce
