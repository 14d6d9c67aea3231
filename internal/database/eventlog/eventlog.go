// Package eventlog says whether PostgreSQL is an outbox's broker, and how far the consumers have read its log. Package pgbroker
// writes and reads that log.
package eventlog

import (
	"context"
	_ "embed"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/internal/base/kind"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

const (
	inUseSQL     = `select {{schema}}.broker() = 'postgres'`
	undecidedSQL = `select {{schema}}.broker_is_open()`
	requireSQL   = `select true from {{schema}}.require_broker('postgres')`
)

//go:embed sql/lags.sql
var lagsSQL string

// ErrOtherBroker means that a program's broker is not the one that the database has stored.
var ErrOtherBroker = kind.Invalid.New("wrong broker")

// InUse reports whether PostgreSQL is the broker. Every role may ask. For an older format or a missing schema the answer is no, but
// the failed statement aborts a transaction.
func InUse(ctx context.Context, db postgres.Querier, schema string) (inUse bool, err error) {
	err = postgres.QueryRow(ctx, db, postgres.Statement(inUseSQL, schema)).Scan(&inUse)
	if unmigrated(err) {
		return false, nil
	}
	return inUse, err
}

// Undecided reports whether PostgreSQL can still become the broker. Every role may ask. An older format cannot tell, and counts as undecided.
func Undecided(ctx context.Context, db postgres.Querier, schema string) (undecided bool, err error) {
	if err = postgres.QueryRow(ctx, db, postgres.Statement(undecidedSQL, schema)).Scan(&undecided); unmigrated(err) {
		return true, nil
	}
	return undecided, err
}

func unmigrated(err error) bool {
	state := postgres.State(err)
	return state == postgres.UndefinedFunction || state == postgres.UndefinedSchema
}

// Require returns ErrOtherBroker unless InUse equals wanted. While the broker is Undecided, it first stores a wanted PostgreSQL.
func Require(ctx context.Context, db postgres.Querier, schema string, wanted bool) error {
	inUse, err := InUse(ctx, db, schema)
	if err != nil || inUse == wanted {
		return err
	}
	if inUse {
		return fmt.Errorf(`%w: PostgreSQL is the broker of this outbox: set the broker to postgres, or run "millrace broker switch kafka" first`, ErrOtherBroker)
	}
	err = postgres.QueryRow(ctx, db, postgres.Statement(requireSQL, schema)).Scan(&inUse)
	if postgres.State(err) == postgres.WrongBroker {
		return fmt.Errorf("%w: %s", ErrOtherBroker, postgres.Message(err))
	}
	return err
}

// RequireOutside returns ErrOtherBroker if PostgreSQL is the broker. Unlike that of Require, its advice does not assume Kafka.
func RequireOutside(ctx context.Context, db postgres.Querier, schema string) error {
	inUse, err := InUse(ctx, db, schema)
	if inUse {
		return fmt.Errorf(`%w: PostgreSQL is the broker of this outbox: set the broker to postgres, or use another schema. `+
			`To change the broker, see "millrace broker switch --help"`, ErrOtherBroker)
	}
	return err
}

// Lag is what waits for a consumer on one topic.
type Lag struct {
	Consumer, Topic string
	Next, End       int64 // the numbers of its first unfinished event, and of the topic's next event
	Events          int64
	Age             time.Duration // since the first unfinished event was sent
	Reader          string        // the process that has the cursor, or ""
}

// Lags returns the lag of each cursor, sorted by consumer and topic.
func Lags(ctx context.Context, db postgres.Querier, schema string) ([]Lag, error) {
	return postgres.Collect(ctx, db, func(l *Lag) []any {
		return []any{&l.Consumer, &l.Topic, &l.Next, &l.End, &l.Events, &l.Age, &l.Reader}
	}, postgres.Statement(lagsSQL, schema))
}
