// Package carriers lets Debezium take the outbox's events to Kafka in place of relays, and moves an outbox from PostgreSQL to Kafka.
//
// Switch changes the carrier in either direction while writers and consumers work. Receipts learns from the topics which events
// have arrived, so that statistics, reconciliation and retention work as with a relay. Package pipeline and "millrace run" include it.
//
//	config := carriers.SwitchConfig{To: carriers.Debezium, Kafka: kafka.Connection{Brokers: brokers}}
//	switched, err := carriers.Switch(ctx, db, config, inbox.By{Actor: "platform team", Reason: "one carrier for all services"})
//
// Under Debezium the database refuses a relay, a deliver_at in the future, a pause and the discard of a pending event, each with
// outboxdb.ErrCarrier. Timers work. The server needs wal_level=logical; PostgreSQL 14 is enough, because no row filter is used.
//
// SwitchToKafka is for an outbox whose broker is PostgreSQL. It needs no Debezium.
package carriers
