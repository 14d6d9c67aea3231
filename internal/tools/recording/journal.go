package recording

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/lab"
)

var (
	//go:embed sql/journal_tables.sql
	journalTablesSQL string
	//go:embed sql/journal_watch.sql
	journalWatchSQL string
	//go:embed sql/journal_note.sql
	noteSQL string
	//go:embed sql/journal_event.sql
	eventSQL string
	//go:embed sql/journal_apply.sql
	applySQL string
)

const (
	// journalDropSQL removes the journal, and with its functions the triggers of journal_watch.sql.
	journalDropSQL = `drop schema if exists {{schema}} cascade`
	// changeSQL refuses an operation that was carried out before.
	changeSQL      = `insert into {{schema}}.change (operation_id) values ($1::text)`
	faultSQL       = `insert into {{schema}}.fault (from_at, until_at, what) values ($1::timestamptz, $2::timestamptz, $3::text)`
	operationsSQL  = `select id, attempt, aggregate_type, aggregate_id, version, event_ids, outcome from {{schema}}.operation order by id, attempt`
	effectsSQL     = `select consumer, event_id, aggregate_type, aggregate_id, version from {{schema}}.effect order by n`
	balancesSQL    = `select consumer, aggregate_type, aggregate_id, amount from {{schema}}.balance order by consumer, aggregate_type, aggregate_id`
	faultsSQL      = `select from_at, until_at, what from {{schema}}.fault order by n`
	settlementsSQL = `select shard, token, claim_version, claim, what from {{schema}}.settlement order by n`
)

// DefaultJournalSchema is the schema of a journal's tables unless JournalConfig names another.
const DefaultJournalSchema = "lab"

var schemaPattern = regexp.MustCompile(`^[a-z_][a-z0-9_]{0,62}$`)

// JournalConfig says where a journal is.
type JournalConfig struct {
	// Schema is the PostgreSQL schema of the journal. Keep nothing else in it, because Drop removes it. The default is "lab".
	Schema string
}

func (c *JournalConfig) setDefaults() {
	c.Schema = cmp.Or(c.Schema, DefaultJournalSchema)
}

// Validate returns an error that names every invalid field. Empty fields take their defaults.
func (c JournalConfig) Validate() error {
	c.setDefaults()
	return validateSchema("Schema", c.Schema)
}

// Journal records what writers and handlers did, in tables that are independent of the outbox and the inbox.
//
// A writer calls Note with the outcome Unknown before its transaction, Change inside it, and Note with the real outcome after it.
// A handler calls Apply inside its transaction. All methods are safe for concurrent use.
type Journal struct{ schema string }

// NewJournal returns a journal, or an error if config is invalid. Call Create to create its tables.
func NewJournal(config JournalConfig) (*Journal, error) {
	if err := config.Validate(); err != nil {
		return nil, fmt.Errorf("lab: journal: %w", err)
	}
	config.setDefaults()
	return &Journal{schema: config.Schema}, nil
}

// Create makes the schema and the tables that are missing.
func (j *Journal) Create(ctx context.Context, db *sql.DB) error {
	return wrap("create journal", exec(ctx, db, j.sql(journalTablesSQL)))
}

// Drop removes the journal's schema, its contents and the triggers of Watch.
func (j *Journal) Drop(ctx context.Context, db *sql.DB) error {
	return wrap("drop journal", exec(ctx, db, j.sql(journalDropSQL)))
}

// Watch adds triggers to the outbox in schema. They record each claim of a shard and each write of receipts, and each takeover as
// a fault. Until you call Drop, each write of receipts costs an extra row.
//
// A relay that loses its lease can also repeat events without a takeover. Record that with [Journal.Fault].
func (j *Journal) Watch(ctx context.Context, db *sql.DB, schema string) error {
	err := validateSchema("schema", schema)
	if err == nil {
		err = exec(ctx, db, strings.ReplaceAll(j.sql(journalWatchSQL), "{{product}}", quote(schema)))
	}
	return wrap("watch", err)
}

// Note records an attempt of an operation, or updates the outcome of a recorded attempt. It uses its own transaction, so the row
// stays when the operation rolls back.
func (j *Journal) Note(ctx context.Context, db *sql.DB, o lab.Operation) error {
	o.Outcome = cmp.Or(o.Outcome, lab.Unknown)
	return wrap("note operation", exec(ctx, db, j.sql(noteSQL),
		o.ID, o.Attempt, o.Aggregate.Type, o.Aggregate.ID, o.Version, pq.Array(o.EventIDs), string(o.Outcome)))
}

// Change records an operation and its expected events in your transaction. If the operation was applied before, Change fails with
// a unique violation, which aborts the transaction.
//
// With an empty operationID, Change accepts repetitions. Use this for events of handlers, so that Judge sees a repetition.
func (j *Journal) Change(ctx context.Context, tx *sql.Tx, operationID string, events ...lab.Committed) error {
	if operationID != "" {
		if err := exec(ctx, tx, j.sql(changeSQL), operationID); err != nil {
			return wrap("change", err)
		}
	}
	for _, e := range events {
		err := exec(ctx, tx, j.sql(eventSQL), e.EventID, operationID, e.Topic, e.EventType, e.Aggregate.Type, e.Aggregate.ID, e.Version,
			e.PayloadHash[:], e.Amount, sql.NullTime{Time: e.DeliverAt, Valid: !e.DeliverAt.IsZero()})
		if err != nil {
			return wrap("change", err)
		}
	}
	return nil
}

// Apply records a handler's effect in your transaction and adds amount to the aggregate's balance.
func (j *Journal) Apply(ctx context.Context, tx *sql.Tx, e lab.Effect, amount int64) error {
	return wrap("apply", exec(ctx, tx, j.sql(applySQL), e.Consumer, e.EventID, e.Aggregate.Type, e.Aggregate.ID, e.Version, amount))
}

// Fault records a fault. A zero From means the current time.
func (j *Journal) Fault(ctx context.Context, db *sql.DB, f lab.Fault) error {
	if f.From.IsZero() {
		f.From = time.Now()
	}
	if f.Until.Before(f.From) {
		f.Until = f.From
	}
	return wrap("note fault", exec(ctx, db, j.sql(faultSQL), f.From, f.Until, f.What))
}

func (j *Journal) sql(raw string) string {
	return strings.ReplaceAll(raw, "{{schema}}", quote(j.schema))
}

func quote(identifier string) string { return `"` + strings.ReplaceAll(identifier, `"`, `""`) + `"` }

// execer is a database or a transaction.
type execer interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

func exec(ctx context.Context, db execer, query string, args ...any) error {
	_, err := db.ExecContext(ctx, query, args...)
	return err
}

func wrap(doing string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("lab: %s: %w", doing, err)
}

func validateSchema(field, schema string) error {
	if !schemaPattern.MatchString(schema) {
		return fmt.Errorf("%s: %q does not match %s", field, schema, schemaPattern)
	}
	return nil
}

//go:embed sql/journal_events.sql
var eventsSQL string

// History reads the whole journal from one snapshot.
func (j *Journal) History(ctx context.Context, db *sql.DB) (h lab.History, err error) {
	tx, err := db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelRepeatableRead, ReadOnly: true})
	if err != nil {
		return lab.History{}, wrap("read journal", err)
	}
	defer func() { err = errors.Join(err, wrap("read journal", tx.Rollback())) }()

	err = errors.Join(
		read(ctx, tx, &h.Operations, j.sql(operationsSQL), func(rows *sql.Rows, o *lab.Operation) error {
			return rows.Scan(&o.ID, &o.Attempt, &o.Aggregate.Type, &o.Aggregate.ID, &o.Version, pq.Array(&o.EventIDs), &o.Outcome)
		}),
		read(ctx, tx, &h.Committed, j.sql(eventsSQL), func(rows *sql.Rows, c *lab.Committed) error {
			var hash []byte
			var at sql.NullTime
			err := rows.Scan(&c.EventID, &c.OperationID, &c.Topic, &c.EventType, &c.Aggregate.Type, &c.Aggregate.ID, &c.Version, &hash, &c.Amount, &at)
			copy(c.PayloadHash[:], hash)
			c.DeliverAt = at.Time
			return err
		}),
		read(ctx, tx, &h.Effects, j.sql(effectsSQL), func(rows *sql.Rows, e *lab.Effect) error {
			return rows.Scan(&e.Consumer, &e.EventID, &e.Aggregate.Type, &e.Aggregate.ID, &e.Version)
		}),
		read(ctx, tx, &h.Balances, j.sql(balancesSQL), func(rows *sql.Rows, b *lab.Balance) error {
			return rows.Scan(&b.Consumer, &b.Aggregate.Type, &b.Aggregate.ID, &b.Amount)
		}),
		read(ctx, tx, &h.Faults, j.sql(faultsSQL), func(rows *sql.Rows, f *lab.Fault) error {
			return rows.Scan(&f.From, &f.Until, &f.What)
		}),
		read(ctx, tx, &h.Settlements, j.sql(settlementsSQL), func(rows *sql.Rows, s *lab.Settlement) error {
			return rows.Scan(&s.Shard, &s.Token, &s.ClaimVersion, &s.Claim, &s.What)
		}),
	)
	return h, wrap("read journal", err)
}

// queryer is a database or a transaction.
type queryer interface {
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
}

// read appends the rows of a query.
func read[T any](ctx context.Context, db queryer, into *[]T, query string, scan func(*sql.Rows, *T) error, args ...any) error {
	rows, err := db.QueryContext(ctx, query, args...)
	if err != nil {
		return err
	}
	defer func() { _ = rows.Close() }()
	for rows.Next() {
		var one T
		if err := scan(rows, &one); err != nil {
			return err
		}
		*into = append(*into, one)
	}
	return rows.Err()
}
