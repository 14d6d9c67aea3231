// Package pgbroker makes PostgreSQL the broker of its own outbox, so that a service needs no Kafka.
//
// The relay's [Publisher] appends the ids of sent events to a log. Each consumer's [Subscriber] reads a topic behind one cursor, in
// one process at a time. Events of one key arrive in order, and a transaction that stays open stops nothing.
//
// Most services only set pipeline.Config.Broker. Use this package to put the parts on a router of your own.
package pgbroker

// Each danger to the log has one guard:
//
//   - A failover loses appends, and their numbers are used again. So append, read and save check the anchor, an identity of the running
//     database that each restart or failover changes. The reader then begins again at the stored cursor.
//   - If an append fails, the publisher refuses the rest of its generation.
//   - A relay of another broker could send the events. So the first program stores the broker, and a trigger refuses other relays.
//   - A deleted event's id can be used again. So a row of the log has the time of its youngest event, and ignores younger ones.
//   - The cursor skips an event that was erased or deleted. The relay may still have its content, so a reader takes events from the
//     relay's memory only if the append has found them intact.
//   - Retention could overtake a new consumer. So every event from the cursor's start on waits for it.
//   - Retention can keep single old events, such as dead letters. So a new cursor starts after the last deleted event that was sent
//     before retention's cut-off (start_cursor).
