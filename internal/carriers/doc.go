// Package carriers has what a service needs while Debezium takes the outbox's events to Kafka in place of relays.
//
// Receipts learns from the topics which events have arrived, so that statistics, reconciliation and retention work as with a relay.
// Package pipeline and "millrace run" include it. ReadFacts describes the publication and the slot.
//
// Under Debezium the database refuses a relay, a deliver_at in the future, a pause and the discard of a pending event, each with
// outboxdb.ErrCarrier. Timers work. The server needs wal_level=logical; PostgreSQL 14 is enough, because no row filter is used.
package carriers
