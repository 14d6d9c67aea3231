package carrier

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/internal/carriers/replication"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/standstill.sql
var standstillSQL string

// maxSlotLag is the most WAL that a working connector is expected to leave unconfirmed, in bytes. It is the default max_wal_size.
const maxSlotLag = 1 << 30

// maxStandstill is the longest that a working connector is expected to deliver nothing while events wait.
const maxStandstill = 30 * time.Second

// Status describes the carrier of one outbox.
type Status struct {
	Carrier string     `json:"carrier"` // "relay" or "debezium"
	Since   *time.Time `json:"since"`   // nil = never switched

	// Publication and Slot are the recorded names, or those that a switch would use.
	Publication string `json:"publication"`
	Published   bool   `json:"published"` // the outbox is in the publication
	Slot        string `json:"slot"`
	// SlotState is "none", "active", "idle" if no connector reads the slot, or "lost" if the server has removed WAL that it needs.
	SlotState string `json:"slot_state"`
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

// ReadStatus returns the status of the outbox in a schema; "" is the default schema. It needs the privileges of a relay or an operator.
func ReadStatus(ctx context.Context, db *sql.DB, schema string) (Status, error) {
	schema = cmp.Or(schema, postgres.DefaultSchema)
	if err := postgres.ValidateSchema(schema); err != nil {
		return Status{}, fmt.Errorf("carrier: status: %w", err)
	}
	f, err := replication.ReadFacts(ctx, db, schema, "", "")
	var standstillMS int64
	if err == nil && f.Carries() && f.SlotState == replication.SlotActive && f.ReceiptsBy != "" { // only receipts show which events wait
		err = postgres.QueryRow(ctx, db, postgres.Statement(standstillSQL, schema)).Scan(&standstillMS)
	}
	if err != nil {
		return Status{}, fmt.Errorf("carrier: status: %w", err)
	}
	return Status{
		Carrier: f.Carrier, Since: f.Since, Publication: f.Publication, Published: f.Published,
		Slot: f.Slot, SlotState: f.SlotState, SlotLagBytes: f.SlotLagBytes, ReceiptsBy: f.ReceiptsBy, Lost: f.Lost,
		Problems: problems(f, time.Duration(standstillMS)*time.Millisecond),
	}, nil
}

// problems lists what a person should fix. standstill is how long nothing has arrived while events wait.
func problems(f replication.Facts, standstill time.Duration) []Problem {
	problems := []Problem{}
	add := func(part string, found bool, format string, args ...any) {
		if found {
			problems = append(problems, Problem{part, fmt.Sprintf(format, args...)})
		}
	}
	if f.Carrier == replication.Relay {
		add("publication", f.Published && f.Publication == f.RecordedPublication,
			"publication %s has the outbox, so a connector would send beside the relays. Run: millrace carrier switch relay", f.Publication)
		add("slot", f.SlotLeft(),
			"slot %s is left, and holds WAL unless a connector reads it. Stop the connector, then run: millrace carrier switch relay", f.Slot)
		return problems
	}
	const remedy = "Run: millrace carrier switch debezium"
	add("wal_level", f.WALLevel != "logical", "%s", f.NeedsLogical())
	add("publication", !f.Published, "the outbox is not in publication %s, so no event is sent. %s", f.Publication, remedy)
	add("publication", f.Filtered, "publication %s leaves out rows or columns of the outbox. %s", f.Publication, remedy)
	add("publication", f.PublicationExists && !f.InsertsOnly, "%s", f.NeedsInsertsOnly())
	add("slot", !f.SlotWorks(), "slot %s is missing or has lost its WAL, so no event is sent. Stop the connector. %s", f.Slot, remedy)
	add("slot", f.SlotWorks() && f.SlotState == replication.SlotIdle,
		"no connector reads slot %s, so events wait and it holds %d bytes of WAL. Start the connector, or read its log. "+
			"After a switch, a restore or a failover, first %s", f.Slot, f.SlotLagBytes, replication.DeleteOffsets)
	add("slot", standstill > maxStandstill,
		"a connector reads slot %s, but the slot does not move: events wait, and none has arrived for %s. "+
			"After a restore or a failover, stop the connector now, %s, and start it. Otherwise read its log, and check the standbys",
		f.Slot, standstill.Round(time.Second), replication.DeleteOffsets)
	add("slot", f.SlotWorks() && f.SlotState == replication.SlotActive && f.SlotLagBytes > maxSlotLag && standstill <= maxStandstill,
		"a connector reads slot %s, but the slot holds %d bytes of WAL. Check the connector's heartbeat, and read its log", f.Slot, f.SlotLagBytes)
	add("receipts", f.ReceiptsBy == "", "no process reads the receipts or fires the timers. Start your pipeline, or: millrace run")
	add("events", f.Lost > 0 && !f.Carries(), "events that never arrived: %d. The switch sends them in order, so do not repair them", f.Lost)
	add("events", f.Lost > 0 && f.Carries(), "events that never arrived: %d. Run \"millrace reconcile run\", then: millrace reconcile repair", f.Lost)
	return problems
}
