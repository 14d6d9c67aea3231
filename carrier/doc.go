// Package carrier reports whether relays or Debezium take the outbox's events to Kafka, and what a person should fix.
//
//	status, err := carrier.ReadStatus(ctx, db, "")
//
// The command "millrace carrier switch" changes the carrier. Under Debezium the database refuses a relay, a deliver_at in the
// future, a pause and the discard of a pending event. Timers work.
package carrier
