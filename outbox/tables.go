package outbox

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"hash/maphash"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/stored"
	"github.com/millrace-go/millrace/outbox/internal/engine"
	"github.com/millrace-go/millrace/outbox/internal/tables"
)

var (
	//go:embed sql/next_version.sql
	nextVersionSQL string
	//go:embed sql/next_version_counter.sql
	nextVersionCounterSQL string
	//go:embed sql/lookup.sql
	lookupSQL string
	//go:embed sql/lookup_probe.sql
	lookupProbeSQL string
)

// DefaultSchema is "millrace". It holds the outbox tables unless a configuration names another schema.
const DefaultSchema = postgres.DefaultSchema

// ErrNotMigrated means that the outbox tables or their schema are missing.
var ErrNotMigrated = outboxdb.ErrNotMigrated

// Tables gives access to the outbox tables of one schema. The zero value uses DefaultSchema, like the functions NextVersion and
// Lookup.
type Tables struct {
	Schema string

	// CounterOnly keeps NextVersion from reading the outbox. Set it for serializable transactions, where that read makes callers
	// conflict although their aggregates differ. Every version of your aggregates must then come from NextVersion.
	CounterOnly bool
}

// NextVersion calls [Tables.NextVersion] for DefaultSchema. If your pipeline has another schema, call the method instead: a publisher
// of another schema logs an error when it gets a version from this function.
func NextVersion(ctx context.Context, tx *sql.Tx, aggregateType, aggregateID string) (int64, error) {
	return Tables{}.NextVersion(ctx, tx, aggregateType, aggregateID)
}

// NextVersion returns the next version of an aggregate, starting at 1. Use it if your own tables keep no version. The result is
// one more than the aggregate's counter in the table aggregate_version, and above every version that is still in the outbox.
//
// If you have chosen versions yourself so far, set the counters before you switch to NextVersion: see
// docs/guides/versions-and-order.md. Your own versions do not advance the counter. For example, once your events 1 to 5 have been
// deleted as old, NextVersion would return 1, and a handlers.Projection would ignore the new event.
//
// Call it before publishing. It locks the aggregate until the transaction ends, so versions have no gaps and positions follow the
// order of versions. If a transaction needs several aggregates, take them in a fixed order to avoid deadlocks.
//
// A writer that gets its versions elsewhere does not take this lock. If two transactions use the same version, the later one gets
// ErrConflict.
func (t Tables) NextVersion(ctx context.Context, tx *sql.Tx, aggregateType, aggregateID string) (int64, error) {
	statement := nextVersionSQL
	if t.CounterOnly {
		statement = nextVersionCounterSQL
	}
	query, err := t.load(statement)
	if err != nil {
		return 0, fmt.Errorf("outbox: next version: %w", err)
	}
	for _, v := range []string{aggregateType, aggregateID} {
		if v == "" || len(v) > outboxdb.MaxColumnLength || !postgres.IsText(v) {
			return 0, fmt.Errorf("outbox: next version: %w", event.Permanent(fmt.Errorf(
				"%w: aggregate type and id are 1 to %d bytes of UTF-8 without U+0000", event.ErrInvalid, outboxdb.MaxColumnLength)))
		}
	}
	version, err := txcontext.QueryNumber(ctx, tx, ErrNoTx, query, aggregateType, aggregateID)
	if err != nil {
		return 0, fmt.Errorf("outbox: next version: %w", t.explain(err))
	}
	t.noteVersion(aggregateType, aggregateID, version)
	return version, nil
}

// Outcome says whether an event was committed, and where it is.
type Outcome struct {
	// Committed is true if the event is in the outbox. Otherwise the other fields are zero.
	Committed bool

	Position  int64
	Shard     int
	Topic     string
	CreatedAt time.Time // by the database's clock
}

// Lookup calls Tables.Lookup for DefaultSchema, whatever the schema of your pipeline. It finds no event of another schema.
func Lookup(ctx context.Context, db *sql.DB, eventID string) (Outcome, error) {
	return Tables{}.Lookup(ctx, db, eventID)
}

// Lookup reports whether the transaction that wrote an event has committed. Call it after ErrOutcomeUnknown, and call it soon: an
// event that retention has deleted looks like an event that was never written.
//
// The answer is final, because Lookup waits for a transaction that is still open or committing. It also waits until a synchronous
// standby has the event. ctx limits both waits. After any error the outcome is still unknown.
//
// Lookup needs a primary and the privilege to insert into the outbox. It leaves no row behind.
func (t Tables) Lookup(ctx context.Context, db *sql.DB, eventID string) (Outcome, error) {
	outcome, err := t.lookup(ctx, db, eventID)
	if err != nil {
		return Outcome{}, fmt.Errorf("outbox: lookup: %w", t.explain(err))
	}
	return outcome, nil
}

func (t Tables) lookup(ctx context.Context, db *sql.DB, eventID string) (Outcome, error) {
	query, err := t.load(lookupSQL)
	if err != nil {
		return Outcome{}, err
	}
	if err := naming.ValidateID(eventID); err != nil {
		return Outcome{}, event.Permanent(err)
	}
	var o Outcome
	var awaits bool // the event exists, and perhaps on the primary alone
	end := func(ctx context.Context, tx *sql.Tx) error {
		if !awaits {
			return nil // Run rolls the probe back
		}
		if err := postgres.AwaitStandbyIn(ctx, txcontext.Tx{SQL: tx}, t.schema()); err != nil {
			return err
		}
		return postgres.Confirmed(ctx, tx.Commit())
	}
	err = postgres.Tx{Commit: end}.Run(ctx, db, func(tx *sql.Tx) error {
		find := func() error {
			err := tx.QueryRowContext(ctx, query, eventID).Scan(&o.Position, &o.Shard, &o.Topic, &o.CreatedAt, &awaits)
			o.Committed = err == nil
			return err
		}
		if err := find(); !errors.Is(err, sql.ErrNoRows) {
			return err
		}
		probed, err := postgres.Affected(tx.ExecContext(ctx, postgres.Statement(lookupProbeSQL, t.schema()), eventID))
		if err != nil || probed > 0 {
			return err
		}
		return find()
	})
	return o, err
}

// Record is an event as a relay sends it.
type Record struct {
	EventID  string
	Shard    int16
	Position int64
	// Topic is the event's own topic, or the topic that an operator has chosen instead.
	Topic string
	// Message is the message that a relay gives to its publisher, with the edits of operators.
	Message *message.Message
}

// Records returns the events at these positions of a shard, exactly as a relay gives them to its publisher. It returns sent and
// unsent events in the order of their positions, and skips erased events and positions without an event.
//
// An operator's edits to a sent event are applied as long as the audit keeps them. An event that cannot be decoded is an
// event.Permanent error.
func (t Tables) Records(ctx context.Context, db *sql.DB, shard int16, positions []int64) ([]Record, error) {
	if err := postgres.ValidateSchema(t.schema()); err != nil {
		return nil, fmt.Errorf("outbox: records: %w", err)
	}
	items, err := tables.ReadAt(ctx, db, t.schema(), shard, positions)
	if err != nil {
		return nil, fmt.Errorf("outbox: records: %w", t.explain(err))
	}
	return recordsOf(items)
}

// ArchivedRecords does what Records does, for lines of the files that retention has archived. It skips a line that is marked as
// erased, but does not know of erasures that have not reached the file.
func (t Tables) ArchivedRecords(ctx context.Context, db *sql.DB, lines [][]byte) ([]Record, error) {
	if err := postgres.ValidateSchema(t.schema()); err != nil {
		return nil, fmt.Errorf("outbox: archived records: %w", err)
	}
	items, err := tables.ReadArchived(ctx, db, t.schema(), lines)
	if err != nil {
		return nil, fmt.Errorf("outbox: archived records: %w", t.explain(err))
	}
	return recordsOf(items)
}

func recordsOf(items []*engine.Item) (records []Record, err error) {
	for _, i := range items {
		if _, erased := i.Erased(); erased {
			continue
		}
		msg, err := i.Outgoing()
		if err != nil {
			return nil, err
		}
		records = append(records, Record{i.EventID, i.Event.Shard, i.Position, i.Destination(), msg})
	}
	return records, nil
}

func (t Tables) schema() string { return cmp.Or(t.Schema, DefaultSchema) }

func (t Tables) load(raw string) (string, error) {
	if err := postgres.ValidateSchema(t.schema()); err != nil {
		return "", err
	}
	return postgres.Statement(raw, t.schema()), nil
}

// NextVersion gets only a transaction, so it cannot know the schema of the publisher that writes the event. The publisher
// recognises the version instead. defaultVersions holds the hashes of recent versions from Tables without a Schema; a version replaces
// the one at the same index.
var (
	defaultVersions [256]atomic.Uint64
	versionSeed     = maphash.MakeSeed()
	reportedSchemas sync.Map // by schema and aggregate type, because a Publisher lives for one transaction
)

func versionHash(aggregateType, aggregateID string, version int64) (place *atomic.Uint64, hash uint64) {
	hash = maphash.String(versionSeed, aggregateType)*31 + maphash.String(versionSeed, aggregateID) + uint64(version) //nolint:gosec // any bits do
	return &defaultVersions[hash%uint64(len(defaultVersions))], hash
}

func (t Tables) noteVersion(aggregateType, aggregateID string, version int64) {
	if t.Schema == "" {
		place, hash := versionHash(aggregateType, aggregateID, version)
		place.Store(hash)
	}
}

// checkVersions logs an event whose version was counted in another schema than its own.
func (w *writer) checkVersions(rows []stored.Event) {
	if _, silent := w.logger.(watermill.NopLogger); silent || w.config.Schema == DefaultSchema {
		return
	}
	for i := range rows {
		row := &rows[i]
		if place, hash := versionHash(row.AggregateType, row.AggregateID, row.AggregateVersion); place.Load() != hash {
			continue
		}
		if _, known := reportedSchemas.LoadOrStore([2]string{w.config.Schema, row.AggregateType}, true); !known {
			w.logger.Error("NextVersion ignores the publisher's schema", fmt.Errorf("it counts in schema %s and misses this outbox's versions: "+
				"call NextVersion of Tables{Schema: %q}", DefaultSchema, w.config.Schema), watermill.LogFields{"aggregate_type": row.AggregateType})
		}
	}
}

// explain adds a remedy for a caller who has migrated another schema than the default.
func (t Tables) explain(err error) error {
	if err = outboxdb.Explain(err); t.Schema == "" && errors.Is(err, ErrNotMigrated) {
		return fmt.Errorf("this call uses schema %s; for another, such as your pipeline's, call the method of Tables{Schema: ...}: %w", DefaultSchema, err)
	}
	return err
}
