// Package switchover changes an outbox's carrier between relays and Debezium, and moves an outbox from PostgreSQL to Kafka.
//
// Switch changes the carrier in either direction while writers and consumers work. SwitchToKafka needs no Debezium.
//
//	config := switchover.SwitchConfig{To: replication.Debezium, Kafka: kafka.Connection{Brokers: brokers}}
//	switched, err := switchover.Switch(ctx, db, config, inbox.By{Actor: "platform team", Reason: "one carrier for all services"})
//
// Its tests are in package carriers, whose receipts they need.
package switchover
