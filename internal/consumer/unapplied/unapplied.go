// Package unapplied remembers the aggregate versions that a consumer will never apply. An operator's correction takes a version of its
// own, and each consumer applies only that version or the original's. A handlers.Sequence would wait for the other for ever.
//
// The rows are never deleted, because the aggregate's next event can come at any time. If the table or a privilege is missing, nothing
// is remembered, and such a version is an ordinary gap.
package unapplied

import (
	"context"
	"database/sql"
	_ "embed"
	"slices"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/consumer/external"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/usable.sql
var usableSQL string

const (
	noteSQL  = `insert into {{schema}}.inbox_unapplied_version select $1::text, $2::bytea, v from unnest($3::bigint[]) v where v > 0 on conflict do nothing`
	countSQL = `select count(*) from {{schema}}.inbox_unapplied_version where consumer = $1::text and aggregate_hash = $2::bytea and version between $3::bigint and $4::bigint`
)

// Note records that the consumer never applies these versions of the aggregate that the metadata names. It ignores versions below 1.
func Note(ctx context.Context, tx *sql.Tx, schema, consumer string, metadata map[string]string, versions []int64) error {
	if metadata[event.AggregateIDKey] == "" || !slices.ContainsFunc(versions, func(version int64) bool { return version > 0 }) {
		return nil
	}
	var usable int
	if err := tx.QueryRowContext(ctx, usableSQL, schema).Scan(&usable); err != nil || usable == 0 {
		return err
	}
	_, err := tx.ExecContext(ctx, postgres.Statement(noteSQL, schema), consumer, external.AggregateOf(metadata), pq.Int64Array(versions))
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
