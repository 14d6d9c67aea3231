// Package unapplied remembers the aggregate versions that a consumer will never apply. An operator's correction takes a version of its
// own, and a consumer that has handled the original skips it. A handlers.Sequence would wait for that version for ever.
//
// The rows are never deleted, because the aggregate's next event can come at any time. If the table or a right on it is missing, nothing
// is remembered, and such a version is an ordinary gap.
package unapplied

import (
	"context"
	"database/sql"
	_ "embed"
	"strconv"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/consumer/external"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/usable.sql
var usableSQL string

const (
	noteSQL  = `insert into {{schema}}.inbox_unapplied_version values ($1::text, $2::bytea, $3::bigint) on conflict do nothing`
	countSQL = `select count(*) from {{schema}}.inbox_unapplied_version where consumer = $1::text and aggregate_hash = $2::bytea and version between $3::bigint and $4::bigint`
)

// Note records that the consumer skips the event with this metadata. It does nothing for an event without a version.
func Note(ctx context.Context, tx *sql.Tx, schema, consumer string, metadata map[string]string) error {
	version, _ := strconv.ParseInt(metadata[event.AggregateVersionKey], 10, 64) // 0 unless it is a number
	if version < 1 || metadata[event.AggregateIDKey] == "" {
		return nil
	}
	var usable int
	if err := tx.QueryRowContext(ctx, usableSQL, schema).Scan(&usable); err != nil || usable == 0 {
		return err
	}
	_, err := tx.ExecContext(ctx, postgres.Statement(noteSQL, schema), consumer, external.AggregateOf(metadata), version)
	return err
}

// All reports whether the consumer has skipped all versions from first to last, of the aggregate whose event the handler of ctx is
// handling. tx and noTx are as in txcontext.QueryNumber.
func All(ctx context.Context, tx *sql.Tx, noTx error, first, last int64) (bool, error) {
	scope := txcontext.ScopeOf(ctx)
	for scope != nil && scope.Handler.Consumer == "" { // a savepoint inside the handler
		scope = scope.Outer
	}
	if scope == nil || scope.Handler.Metadata[event.AggregateIDKey] == "" {
		return false, nil
	}
	h := &scope.Handler
	if usable, err := txcontext.QueryNumber(ctx, tx, noTx, usableSQL, h.Schema); err != nil || usable == 0 {
		return false, err
	}
	n, err := txcontext.QueryNumber(ctx, tx, noTx, postgres.Statement(countSQL, h.Schema), h.Consumer, external.AggregateOf(h.Metadata), first, last)
	return n == last-first+1, err
}
