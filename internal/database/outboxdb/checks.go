package outboxdb

import (
	"context"
	_ "embed"
	"errors"
	"fmt"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// MissingRows returns a postgres.EmptiedError if the tables lack rows that relays need, or the database's error.
func MissingRows(ctx context.Context, db postgres.Executor, schema string) error {
	err := postgres.CheckRows(ctx, db, schema)
	if emptied, ok := errors.AsType[*postgres.EmptiedError](err); ok && !emptied.StopsRelays() {
		return nil
	}
	return Explain(err)
}

//go:embed sql/carrier.sql
var carrierSQL string

// ErrSequenceBehind means that the outbox's sequence would return positions that are in use. The error's text has the statement
// that repairs it.
var ErrSequenceBehind = errors.New("outbox: the position sequence is behind the table")

// ReadCarrier reports whether Debezium is the carrier. If the table is missing or may not be read, the answer is no. The triggers
// still refuse what they must.
func ReadCarrier(ctx context.Context, db postgres.Querier, schema string) (debezium bool, lastTimer int64, err error) {
	err = postgres.QueryRow(ctx, db, postgres.Statement(carrierSQL, schema)).Scan(&debezium, &lastTimer)
	if state := postgres.State(err); state == postgres.UndefinedTable || state == postgres.InsufficientPrivilege {
		return false, 0, nil
	}
	return debezium, lastTimer, err
}

// RequireRelays returns ErrCarrier with the consequence if Debezium is the carrier.
func RequireRelays(ctx context.Context, db postgres.Querier, schema, consequence string) error {
	debezium, _, err := ReadCarrier(ctx, db, schema)
	if debezium {
		return fmt.Errorf("%w: Debezium carries this outbox, so %s", ErrCarrier, consequence)
	}
	return err
}
