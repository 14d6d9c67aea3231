// Package refill has the parts of a refill that know nothing of its job: the inbox that it fills, the archive and the topic that it
// reads, and the order of the events.
package refill

import (
	"context"
	"database/sql"
	_ "embed"
	"fmt"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/consumer/columns"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/reconciliation/sending"
)

var (
	//go:embed sql/rows.sql
	rowsSQL string
	//go:embed sql/writable.sql
	writableSQL string
	//go:embed sql/withhold.sql
	withholdSQL string
	//go:embed sql/begun.sql
	begunSQL string
)

const formatSQL = `select coalesce(max(version_id), 0) from {{schema}}.schema_version`

// Event is an event that was sent to the topic of a refill.
type Event struct {
	Shard     int16   `json:"shard"`
	Position  int64   `json:"position"`
	ID        string  `json:"event_id"`
	Key       *string `json:"key"`
	Type      string  `json:"type"`
	Partition *int32  `json:"partition"`
	Offset    *int64  `json:"offset"`
	SentAt    int64   `json:"sent_at"` // of the first receipt, in microseconds
	DueAt     int64   `json:"due_at"`  // see sending.Receipt
	Bytes     int     `json:"bytes"`
	Scheduled bool    `json:"scheduled"`
	Restored  bool    `json:"restored"` // it may have come back from an archive
	Erased    bool    `json:"erased"`
	Hash      string  `json:"hash"` // of an erased event's payload, in hexadecimal; "" = it had none

	// First is the place of the first record, if Partition and Offset are those of a repair's duplicate.
	First *FirstRecord `json:"first"`

	// Waiting means that the event is blocked in the inbox, as delivered. It only needs its place.
	Waiting bool `json:"-"`
	// MayHaveHad means that the event may lack its inbox row only because that was deleted. It could take effect twice.
	MayHaveHad bool   `json:"-"`
	Line       []byte `json:"-"` // of an archived event
	// Record is the content of an event that only the topic has. Such an event has no shard and no position.
	Record *inbox.Event `json:"-"`
}

// FirstRecord is where an event's first receipt places it.
type FirstRecord struct {
	Partition *int32 `json:"partition"`
	Offset    *int64 `json:"offset"`
}

// Receipt returns the facts that give the event its place in the order of sending.
func (e Event) Receipt() sending.Receipt {
	r := sending.Receipt{Partition: e.Partition, Offset: e.Offset, SentAt: e.SentAt, Position: e.Position, Scheduled: e.Scheduled, DueAt: e.DueAt}
	if e.First != nil {
		r.Partition, r.Offset = e.First.Partition, e.First.Offset
	}
	return r
}

// Inbox is a consumer's inbox for one topic, in this database or in a peer's.
type Inbox struct {
	DB                      *sql.DB
	Schema, Consumer, Topic string
	Peer                    bool // the events come from another database
	New                     bool // the operator says that the consumer has not handled the topic's past
	Ordered                 bool // the events without a key have an order, so Lacking gives them columns.NoKey

	skippedTypes pq.StringArray // nil unless SelectSkipped was called
	period       *period        // nil unless SelectHandled was called
}

// CheckFormat returns postgres.ErrOldPeer if the inbox is that of a peer with tables that are too old.
func (i Inbox) CheckFormat(ctx context.Context) error {
	if !i.Peer {
		return nil
	}
	var format int
	if err := postgres.QueryRow(ctx, i.DB, i.query(formatSQL)).Scan(&format); err != nil || format >= postgres.OldestFormat {
		return err
	}
	return postgres.ErrOldPeer
}

// CheckWritable returns an error that names the grant if the role may not fill the inbox.
func (i Inbox) CheckWritable(ctx context.Context) error {
	var role string
	var allowed bool
	if err := postgres.QueryRow(ctx, i.DB, i.query(writableSQL)).Scan(&role, &allowed); err != nil || allowed {
		return err
	}
	return fmt.Errorf("role %s may not write to its inbox, so nothing was changed: "+
		"its owner can allow that with `millrace migrate grants --peer %[1]s --operator %[1]s --apply`", role)
}

// Lacking returns the events that have no row, those that are Waiting, and erased ones that the consumer never had. It sets MayHaveHad.
func (i Inbox) Lacking(ctx context.Context, events []Event) ([]Event, error) {
	lacking, err := i.lacking(ctx, events)
	noKey := columns.NoKey
	for n := range lacking {
		if i.Ordered && lacking[n].Key == nil {
			lacking[n].Key = &noKey
		}
	}
	return lacking, err
}

func (i Inbox) lacking(ctx context.Context, events []Event) ([]Event, error) {
	switch {
	case len(events) == 0:
		return nil, nil
	case i.period != nil:
		return i.pick(ctx, tookEffectSQL, events, nil, nil, i.Topic, i.period.since, i.period.until, i.period.ids)
	case i.skippedTypes != nil: // the row of a skip proves that no handler has had the event
		var erased bool
		return i.pick(ctx, skippedSQL, events, []any{&erased}, func(e *Event) bool {
			e.Erased = e.Erased || erased // its record still has the content
			return true
		}, i.skippedTypes)
	}
	var waiting, withheld bool
	lacking, err := i.pick(ctx, rowsSQL, events, []any{&waiting, &withheld}, func(e *Event) bool {
		e.Waiting = waiting
		return (e.Erased && !waiting) || (!e.Erased && !withheld)
	})
	if err != nil {
		return nil, err
	}
	return lacking, i.guard(ctx, lacking)
}

// pick runs a statement whose parameters are the consumer, the events' ids and args, and returns the events that its rows number. If the
// rows have further columns, keep reads them, completes the event and says whether it counts.
func (i Inbox) pick(ctx context.Context, statement string, events []Event, columns []any, keep func(*Event) bool, args ...any) (picked []Event, err error) {
	err = postgres.Each(ctx, i.DB, i.query(statement), append([]any{i.Consumer, IDs(events)}, args...), func(scan postgres.Scan) error {
		var n int
		if err := scan(append([]any{&n}, columns...)...); err != nil {
			return err
		}
		if e := events[n-1]; keep == nil || keep(&e) {
			picked = append(picked, e)
		}
		return nil
	})
	return picked, err
}

// Withhold closes erased events. Otherwise reconciliation and retention would wait for them for ever.
func (i Inbox) Withhold(ctx context.Context, erased []Event) error {
	if len(erased) == 0 || i.period != nil { // a handled event is closed already
		return nil
	}
	if i.skippedTypes != nil {
		_, err := postgres.Exec(ctx, i.DB, i.query(dismissSQL), i.Consumer, IDs(erased))
		return err
	}
	hashes := make(pq.StringArray, len(erased))
	for n, e := range erased {
		hashes[n] = e.Hash
	}
	_, err := postgres.Exec(ctx, i.DB, i.query(withholdSQL), i.Consumer, i.Topic, IDs(erased), hashes)
	return err
}

// Begun returns the hashes of the keys that a refill may have begun since it was created.
func (i Inbox) Begun(ctx context.Context, since time.Time) (map[string]bool, error) {
	begun := map[string]bool{}
	err := postgres.Each(ctx, i.DB, i.query(begunSQL), []any{since, i.Consumer, i.Topic}, func(scan postgres.Scan) error {
		var hash []byte
		err := scan(&hash)
		begun[string(hash)] = true
		return err
	})
	return begun, err
}

func (i Inbox) query(statement string) string { return postgres.Statement(statement, i.Schema) }

// IDs returns the ids of events as a parameter.
func IDs(events []Event) pq.StringArray {
	ids := make(pq.StringArray, len(events))
	for n, e := range events {
		ids[n] = e.ID
	}
	return ids
}
