package migrations

import (
	"github.com/millrace-go/millrace/internal/database/privilege"
)

// Purpose is what a database role is for.
type Purpose string

const (
	// Writer is a service that publishes events with its business transactions. It reads no payload, not even its own.
	Writer Purpose = "writer"
	// Relay takes events to Kafka.
	Relay Purpose = "relay"
	// Consumer handles events. It needs Writer as well where its handlers publish.
	Consumer Purpose = "consumer"
	// Operator is a person, or a process that drives replays. It repairs parked events and dead letters, explains findings and
	// refills consumers. It can read payloads.
	Operator Purpose = "operator"
	// Retention deletes settled, old rows. No other purpose may delete events.
	Retention Purpose = "retention"
	// Reconcile compares outbox, topics and inboxes, keeps the ledger, and resends events that are missing in topics.
	Reconcile Purpose = "reconcile"
	// Erasure is an Operator that also erases events. No other purpose may change an event or the audit.
	Erasure Purpose = "erasure"
	// Peer is another service that reconciles and traces its events here. It changes nothing, and reads no payload or key. It does
	// read the metadata in the outbox, error texts and the audit. To refill a consumer here, its role needs Operator as well.
	Peer Purpose = "peer"
)

func allPurposes() []Purpose { return append(privilege.Purposes[Purpose](), Erasure, Peer) }
