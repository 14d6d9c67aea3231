package carrier

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	//go:embed sql/status.sql
	statusSQL string
	//go:embed sql/standstill.sql
	standstillSQL string
)

// The carriers.
const (
	Relay    = "relay"
	Debezium = "debezium"
)

// The values of Status.SlotState.
const (
	SlotNone   = "none"   // it does not exist
	SlotIdle   = "idle"   // no connector reads it, and it holds WAL
	SlotActive = "active" // a connector reads it
	SlotLost   = "lost"   // the server has removed WAL that it needs
)

// maxSlotLag is the most WAL that a working connector is expected to leave unconfirmed, in bytes. It is the default max_wal_size.
const maxSlotLag = 1 << 30

// maxStandstill is the longest that a working connector is expected to deliver nothing while events wait.
const maxStandstill = 30 * time.Second

// Status describes the carrier of one outbox.
type Status struct {
	Carrier string     `json:"carrier"`
	Since   *time.Time `json:"since"` // nil = never switched

	// Publication and Slot are the recorded names, or those that a switch would use.
	Publication string `json:"publication"`
	Published   bool   `json:"published"` // the outbox is in the publication
	Slot        string `json:"slot"`
	SlotState   string `json:"slot_state"`
	// SlotLagBytes is the WAL that the connector has not confirmed.
	SlotLagBytes int64 `json:"slot_lag_bytes"`

	// ReceiptsBy names the process that reads the receipts, or is "".
	ReceiptsBy string `json:"receipts_by"`
	// Lost counts the events that Debezium has passed without sending them, and that no repair has sent yet.
	Lost int64 `json:"lost"`

	Problems []Problem `json:"problems"`
}

// Problem is something that a person should fix.
type Problem struct {
	Part   string `json:"part"`   // wal_level, publication, slot, receipts or events
	Detail string `json:"detail"` // what is wrong and what to do, in one line
}

// ReadStatus returns the status of the outbox in a schema; "" is the default schema. It needs the rights of a relay or an operator.
func ReadStatus(ctx context.Context, db *sql.DB, schema string) (Status, error) {
	schema = cmp.Or(schema, postgres.DefaultSchema)
	if err := postgres.ValidateSchema(schema); err != nil {
		return Status{}, fmt.Errorf("carrier: status: %w", err)
	}
	f, err := readFacts(ctx, db, schema, "", "")
	if err == nil && f.carries() && f.SlotState == SlotActive && f.ReceiptsBy != "" { // only receipts show which events wait
		err = postgres.QueryRow(ctx, db, postgres.Statement(standstillSQL, schema)).Scan(&f.standstillMS)
	}
	if err != nil {
		return Status{}, fmt.Errorf("carrier: status: %w", err)
	}
	f.Problems = f.problems()
	return f.Status, nil
}

// facts is the row of status.sql.
type facts struct {
	Status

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

	standstillMS int64 // from standstill.sql, which only ReadStatus runs
}

// readFacts describes this publication and this slot. An empty name means the recorded one, or else the default.
func readFacts(ctx context.Context, db postgres.Querier, schema, publication, slot string) (f facts, err error) {
	const suffix, maxName = "_outbox", 63
	name := schema[:min(len(schema), maxName-len(suffix))] + suffix
	if err := scanJSON(postgres.QueryRow(ctx, db, postgres.Statement(statusSQL, schema), publication, slot, name), &f); err != nil {
		return f, err
	}
	if f.Since != nil {
		f.Since = new(f.Since.UTC())
	}
	return f, nil
}

func scanJSON(row postgres.Row, into any) error {
	var text []byte
	if err := row.Scan(&text); err != nil {
		return err
	}
	return json.Unmarshal(text, into)
}

// carries reports whether Debezium is the carrier, and a connector would get every event that is written now.
func (f facts) carries() bool {
	return f.Carrier == Debezium && f.Published && !f.Filtered && f.slotWorks()
}

func (f facts) slotWorks() bool {
	return !f.SlotForeign && (f.SlotState == SlotIdle || f.SlotState == SlotActive)
}

// slotLeft reports whether relays are the carrier, and Debezium's slot is still there.
func (f facts) slotLeft() bool {
	return f.Carrier == Relay && f.RecordedSlotExists
}

func (f facts) problems() []Problem {
	problems := []Problem{}
	add := func(part string, found bool, format string, args ...any) {
		if found {
			problems = append(problems, Problem{part, fmt.Sprintf(format, args...)})
		}
	}
	if f.Carrier == Relay {
		add("publication", f.Published && f.Publication == f.RecordedPublication,
			"publication %s has the outbox, so a connector would send beside the relays. Run: millrace carrier switch relay", f.Publication)
		add("slot", f.slotLeft(),
			"slot %s is left, and holds WAL unless a connector reads it. Stop the connector, then run: millrace carrier switch relay", f.Slot)
		return problems
	}
	const remedy = "Run: millrace carrier switch debezium"
	add("wal_level", f.WALLevel != "logical", "%s", f.needsLogical())
	add("publication", !f.Published, "the outbox is not in publication %s, so no event is sent. %s", f.Publication, remedy)
	add("publication", f.Filtered, "publication %s leaves out rows or columns of the outbox. %s", f.Publication, remedy)
	add("publication", f.PublicationExists && !f.InsertsOnly, "%s", f.needsInsertsOnly())
	add("slot", !f.slotWorks(), "slot %s is missing or has lost its WAL, so no event is sent. Stop the connector. %s", f.Slot, remedy)
	add("slot", f.slotWorks() && f.SlotState == SlotIdle,
		"no connector reads slot %s, so events wait and it holds %d bytes of WAL. Start the connector, or read its log. "+
			"After a switch, a restore or a failover, first %s", f.Slot, f.SlotLagBytes, deleteOffsets)
	standstill := time.Duration(f.standstillMS) * time.Millisecond
	add("slot", standstill > maxStandstill,
		"a connector reads slot %s, but the slot does not move: events wait, and none has arrived for %s. "+
			"After a restore or a failover, stop the connector now, %s, and start it. Otherwise read its log, and check the standbys",
		f.Slot, standstill.Round(time.Second), deleteOffsets)
	add("slot", f.slotWorks() && f.SlotState == SlotActive && f.SlotLagBytes > maxSlotLag && standstill <= maxStandstill,
		"a connector reads slot %s, but the slot holds %d bytes of WAL. Check the connector's heartbeat, and read its log", f.Slot, f.SlotLagBytes)
	add("receipts", f.ReceiptsBy == "", "no process reads the receipts or fires the timers. Start your pipeline, or: millrace run")
	add("events", f.Lost > 0 && !f.carries(), "events that never arrived: %d. The switch sends them in order, so do not repair them", f.Lost)
	add("events", f.Lost > 0 && f.carries(), "events that never arrived: %d. Run \"millrace reconcile run\", then: millrace reconcile repair", f.Lost)
	return problems
}

// needsLogical also holds on PostgreSQL 19, which decodes at the level replica once it has a logical slot. Debezium 3.6 runs
// "show wal_level" at its start, and refuses any other value than logical.
func (f facts) needsLogical() string {
	return fmt.Sprintf("wal_level is %s, but Debezium needs logical on every version of PostgreSQL: set it, and restart the server", f.WALLevel)
}

func (f facts) needsInsertsOnly() string {
	return fmt.Sprintf("publication %s must have inserts and nothing else. Run: alter publication %[1]s set (publish = 'insert')", f.Publication)
}
