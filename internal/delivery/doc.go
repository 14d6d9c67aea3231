// Package delivery is the consumer's core. It takes a message from its arrival to its ack, in four steps:
//
//	identify  Which event is this, and for which consumer?
//	admit     May it run now? It waits for an operator's pause, the crash guard, a permit and the end of an outage.
//	attempt   The handler runs in the transaction of the event's inbox row. A failed attempt is retried.
//	settle    An event that has not taken effect is parked, becomes a dead letter, or is delivered again.
//
// A [Consumer] runs the steps in order, and a [Delivery] carries the state from step to step. Each step also works alone, as a Watermill
// middleware. The core does not know how a message has reached it: a caller chooses [Rules], and may take part through a [Way].
// DESIGN.md lists the callers.
//
// # The order in which to read the files
//
// The path of an ordinary event:
//
//  1. consumer.go, delivery.go and result.go connect the steps.
//  2. identify.go and admit.go are the first two steps.
//  3. retry.go, attempt.go, effect.go, effect_run.go and routes.go make the attempts.
//  4. settler.go and settle.go end the delivery, with arrival.go, park.go, dead_letter.go and redeliver.go.
//  5. way.go, handover.go and progress.go have what callers may add.
//
// Each other group adds one feature. Read it when you need it, and begin with the file that is named here:
//
//	follow_up.go    the events that a handler writes
//	call_state.go   rate limits, and calls to other systems
//	skips.go        events without a route
//	types.go        events that a user's router does not want
//	slice_taker.go  several events in one call of a handler
//	crash_guard.go  events that crash the process
//
// The remaining files can be read in any order, such as outage.go, error_text.go, request_reply.go and trace.go.
//
// # Terms
//
// docs/reference/glossary.md defines the terms, and DESIGN.md adds those of the consumer.
//
// Three fields of a Delivery's inbox.Event appear everywhere:
//
//   - Replayed means that the event comes from the inbox. Delivery.row then describes its inbox row.
//   - Delivery is the broker's record: topic, key, partition and offset. HasDelivery means that the last two are known.
//   - Returned is set for a returned record. Returned.Own means that this consumer has written that record.
//
// Most statements run under postgres.Settling. That context lasts up to 10 s, and ends only 2 s after the delivery's context, so that
// finished work is still recorded.
//
// # Ids
//
// The key of an inbox row is the consumer's name and a row id. Two deliveries with the same key are duplicates. For example:
//
//	the record                                  its row id
//	has the event_id "42"                       "42"
//	has no event_id, but a UUID                 the UUID if the caller uses [TakeUUID], and otherwise a derived id
//	has neither                                 a derived id: "derived:" and a hash of topic, partition, offset, time and payload
//	has "42" again, but with another payload    "mismatch:" and a hash, as a dead letter
//	has a generated id from another topic       "mismatch:" and a hash, as a dead letter, if the consumer reads both topics
//
// A caller can choose another row id with UseRowID.
//
// # Texts and names that must stay
//
// Do not change the texts of errors, or their prefixes such as "middleware:". Stored dead letters are grouped by those texts.
//
// Package order looks for [Retry.Run], [Effect.Apply] and [Settler.Deliver] in the call stack. If you rename one, change order/kind.go too.
package delivery
