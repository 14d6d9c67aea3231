package handlers

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"strings"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/advance.sql
var advanceSQL string

// Projection stops a late event from overwriting the data of a newer event. It names the column in which each row of your read
// model stores the last applied version. It uses no other columns except the key.
//
//	var status = handlers.Projection{Table: "order_view", Key: []string{"order_id"}, Version: "status_version"}
//
//	applied, err := status.Apply(ctx, tx, []any{e.Order}, version, func(ctx context.Context, tx *sql.Tx) error {
//		_, err := tx.ExecContext(ctx, "update order_view set status = 'paid' where order_id = $1", e.Order)
//		return err
//	})
//	// The event's other effects follow here, whether or not update ran.
//
// With pgx, call pgxtx.Apply.
//
// A row can have several independent version columns, one for each group of fields that one kind of event sets. Columns other
// than key and version must have a default or allow null, because Apply inserts the row before your update fills it.
type Projection struct {
	// Schema is the schema of the table. Default: the connection's search_path decides.
	Schema string
	// Table names the table, and Key lists the columns of one of its unique keys. Both are required.
	Table string
	Key   []string
	// Version names a bigint column. Null and 0 mean that no version was applied. Required.
	Version string
}

// Validate returns an error that names every invalid field. An identifier has up to 63 lower-case letters, digits and
// underscores. Take identifiers from your code, never from input.
func (p Projection) Validate() error {
	names := map[string]string{"Table": p.Table, "Version": p.Version}
	if p.Schema != "" {
		names["Schema"] = p.Schema
	}
	var errs []error
	for i, column := range p.Key {
		names[fmt.Sprintf("Key[%d]", i)] = column
		if column == p.Version {
			errs = append(errs, fmt.Errorf("Key[%d] is Version", i))
		}
	}
	if len(p.Key) == 0 {
		errs = append(errs, errors.New("Key is missing"))
	}
	for field, name := range names {
		if !postgres.Name.MatchString(name) {
			errs = append(errs, fmt.Errorf("%s %q does not match %s", field, name, postgres.Name))
		}
	}
	return errors.Join(errs...)
}

// Apply stores version in the row and then runs update, but only if version is newer than the row's version. applied reports
// whether update ran. key holds the values of the Key columns, in the same order. A missing row is inserted.
//
// The row stays locked until tx ends, so a concurrent event of the same aggregate waits and sees this event's writes. A
// Projection is safe for concurrent use if each goroutine has its own tx.
//
// After an error of update or of the database, the transaction must be rolled back. A version below 1 fails permanently with
// event.ErrInvalid. An invalid Projection or a wrong number of key values is not the event's fault, and matches
// inbox.ErrInfrastructure.
func (p Projection) Apply(
	ctx context.Context, tx *sql.Tx, key []any, version int64, update func(ctx context.Context, tx *sql.Tx) error,
) (applied bool, err error) {
	if err := p.check(p.Validate(), key, version); err != nil {
		return false, fmt.Errorf("handlers: projection: %w", err)
	}
	n, err := txcontext.ChangeRows(ctx, tx, errNoTx, p.query(advanceSQL), append([]any{version}, key...)...)
	if err != nil {
		return false, fmt.Errorf("handlers: projection %s: %w", p.Table, err)
	}
	if n == 0 {
		return false, nil
	}
	return true, update(ctx, tx)
}

// check returns an infrastructure error for a mistake in the program, and a permanent error for a bad event.
func (p Projection) check(invalid error, key []any, version int64) error {
	if len(key) != len(p.Key) {
		invalid = errors.Join(invalid, fmt.Errorf("%d values for the %d columns of Key", len(key), len(p.Key)))
	}
	switch {
	case invalid != nil:
		return fmt.Errorf("%w: %w", inbox.ErrInfrastructure, invalid)
	case version < 1:
		return event.Permanent(fmt.Errorf("%w: version %d is not positive", event.ErrInvalid, version))
	}
	return nil
}

// query fills in the names. The version is $1, the key's values follow.
func (p Projection) query(statement string) string {
	table := postgres.Quote(p.Table)
	if p.Schema != "" {
		table = postgres.Quote(p.Schema) + "." + table
	}
	columns, values := make([]string, len(p.Key)), make([]string, len(p.Key))
	for i, column := range p.Key {
		columns[i], values[i] = postgres.Quote(column), fmt.Sprintf("$%d", i+2)
	}
	return strings.NewReplacer(
		"{{table}}", table, "{{key}}", strings.Join(columns, ", "), "{{values}}", strings.Join(values, ", "),
		"{{version}}", postgres.Quote(p.Version),
	).Replace(statement)
}
