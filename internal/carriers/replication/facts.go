// Package replication reads the state of the publication and the slot through which Debezium gets the outbox.
package replication

import (
	"context"
	_ "embed"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/internal/carriers"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/status.sql
var statusSQL string

// The carriers.
const (
	Relay    = "relay"
	Debezium = "debezium"
)

// The values of Facts.SlotState.
const (
	SlotNone   = "none"   // it does not exist
	SlotIdle   = "idle"   // no connector reads it, and it holds WAL
	SlotActive = "active" // a connector reads it
	SlotLost   = "lost"   // the server has removed WAL that it needs
)

// Facts is the row of status.sql.
type Facts struct {
	// These fields are those of carrier.Status, which describes them.
	Carrier      string     `json:"carrier"`
	Since        *time.Time `json:"since"`
	Publication  string     `json:"publication"`
	Published    bool       `json:"published"`
	Slot         string     `json:"slot"`
	SlotState    string     `json:"slot_state"`
	SlotLagBytes int64      `json:"slot_lag_bytes"`
	ReceiptsBy   string     `json:"receipts_by"`
	Lost         int64      `json:"lost"`

	Broker              string `json:"broker"`
	RecordedPublication string `json:"recorded_publication"`
	RecordedSlot        string `json:"recorded_slot"`
	RecordedSlotExists  bool   `json:"recorded_slot_exists"`
	WALLevel            string `json:"wal_level"`
	FailoverSlots       bool   `json:"failover_slots"` // the server has them

	PublicationExists bool `json:"publication_exists"`
	InsertsOnly       bool `json:"inserts_only"`
	Filtered          bool `json:"filtered"` // it leaves out rows or columns of the outbox
	Covered           bool `json:"covered"`  // it has the outbox as one of all tables, or of a schema

	SlotForeign bool `json:"slot_foreign"` // it belongs to another database or plugin
	SlotBehind  bool `json:"slot_behind"`  // it has changes from before the outbox last left the publication
}

// ReadFacts describes this publication and this slot. An empty name means the recorded one, or else the default.
func ReadFacts(ctx context.Context, db postgres.Querier, schema, publication, slot string) (f Facts, err error) {
	const suffix, maxName = "_outbox", 63
	name := schema[:min(len(schema), maxName-len(suffix))] + suffix
	if err := carriers.ScanJSON(postgres.QueryRow(ctx, db, postgres.Statement(statusSQL, schema), publication, slot, name), &f); err != nil {
		return f, err
	}
	if f.Since != nil {
		f.Since = new(f.Since.UTC())
	}
	return f, nil
}

// Carries reports whether Debezium is the carrier, and a connector would get every event that is written now.
func (f Facts) Carries() bool {
	return f.Carrier == Debezium && f.Published && !f.Filtered && f.SlotWorks()
}

// SlotWorks reports whether a connector could read the slot.
func (f Facts) SlotWorks() bool {
	return !f.SlotForeign && (f.SlotState == SlotIdle || f.SlotState == SlotActive)
}

// SlotLeft reports whether relays are the carrier, and Debezium's slot is still there.
func (f Facts) SlotLeft() bool {
	return f.Carrier == Relay && f.RecordedSlotExists
}

// NeedsLogical says how to set wal_level. It also holds on PostgreSQL 19, which decodes at the level replica once it has a logical slot.
// Debezium 3.6 runs "show wal_level" at its start, and refuses any other value than logical.
func (f Facts) NeedsLogical() string {
	return fmt.Sprintf("wal_level is %s, but Debezium needs logical on every version of PostgreSQL: set it, and restart the server", f.WALLevel)
}

// NeedsInsertsOnly says how to correct the publication.
func (f Facts) NeedsInsertsOnly() string {
	return fmt.Sprintf("publication %s must have inserts and nothing else. Run: alter publication %[1]s set (publish = 'insert')", f.Publication)
}

// DeleteOffsets is the step that makes the connector continue where its slot is. Kafka Connect stores a position in the WAL, which
// means nothing for another slot or a restored database. Debezium refuses a position before its slot, but trusts one that is ahead,
// and skips all events up to it. The heartbeat in connector.properties stops that only while the position lies past the end of the WAL.
const DeleteOffsets = "delete its offsets (Kafka Connect: DELETE /connectors/NAME/offsets)"
