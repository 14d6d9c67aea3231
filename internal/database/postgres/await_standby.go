package postgres

// This file makes a commit wait until the synchronous standby has all earlier commits, without changing a row.
//
// PostgreSQL waits only if the transaction has an id and has written WAL (RecordTransactionCommit). So the transaction makes one write
// and rolls it back, which also hides it from logical decoding. A DO block would save a round trip, but needs USAGE on plpgsql.

import (
	"context"
	"database/sql"
	_ "embed"

	"github.com/millrace-go/millrace/internal/base/txcontext"
)

//go:embed sql/await_standby.sql
var chooseWriteSQL string

// standbyWrites has the writes that chooseWriteSQL names.
var standbyWrites = map[string]string{
	"message": `select pg_logical_emit_message(true, 'millrace', '')`,
	"event":   `insert into {{schema}}.outbox (event_id, topic) values (gen_random_uuid(), 'lookup')`,
	"lock":    `select from {{schema}}.outbox_shard limit 1 for key share`,
}

const (
	beforeWrite = `select set_config('synchronous_commit', 'on', true) where current_setting('synchronous_commit') = 'off'; savepoint millrace_standby; `
	afterWrite  = `; rollback to savepoint millrace_standby; release savepoint millrace_standby`
)

// AwaitStandby commits a transaction that waits until the synchronous standby has all earlier commits. Run it on the server that you
// have read from, and pass its error through Confirmed. waited is false if the session's commits wait for no standby.
//
// check is empty, or has statements without parameters that each end with a semicolon. They run first, also without a standby.
func AwaitStandby(ctx context.Context, conn *sql.Conn, schema, check string) (waited bool, err error) {
	var write string
	if err := conn.QueryRowContext(ctx, Statement(chooseWriteSQL, schema)).Scan(&write); err != nil {
		return false, err
	}
	if write == "" {
		if check != "" {
			_, err = conn.ExecContext(ctx, check)
		}
		return false, err
	}
	_, err = conn.ExecContext(ctx, "begin isolation level read committed; "+check+undone(write, schema)+"; commit")
	if err != nil { // the server has skipped the COMMIT, and the pool must not get an open transaction
		ending, cancel := context.WithTimeout(context.WithoutCancel(ctx), Grace)
		defer cancel()
		_, _ = conn.ExecContext(ending, "rollback") // if it fails, the transaction ends with its connection
	}
	return err == nil, err
}

// AwaitStandbyIn makes the commit of a transaction of either driver wait like AwaitStandby. For an Autocommit, it waits itself.
func AwaitStandbyIn(ctx context.Context, tx txcontext.Tx, schema string) error {
	if session, ok := tx.Native.(*Autocommit); ok {
		_, err := AwaitStandby(ctx, session.Conn, schema, "")
		return err
	}
	var write string
	err := EachIn(ctx, tx, Statement(chooseWriteSQL, schema), nil, func(scan Scan) error { return scan(&write) })
	if err != nil || write == "" {
		return err
	}
	if tx.Native != nil {
		_, err = tx.Native.Exec(ctx, undone(write, schema))
	} else {
		_, err = tx.SQL.ExecContext(ctx, undone(write, schema))
	}
	return err
}

// undone returns statements that make the named write and roll it back. They have no parameters, so they share one round trip.
func undone(write, schema string) string {
	return beforeWrite + Statement(standbyWrites[write], schema) + afterWrite
}
