// Package postgres has what every package needs that talks to PostgreSQL: schema names, statement templates, SQLSTATEs, time limits
// and reading rows. It works with lib/pq and with pgx.
//
//	query := postgres.Statement("select topic from {{schema}}.outbox_topic", schema)
//	topics, err := postgres.Collect(ctx, db, func(t *string) []any { return []any{t} }, query)
//
// Use a pool only through Tx, Begin, Exec, Query, QueryRow, Collect, Each, Ping and OnConn. They return when their context has ended,
// even if the driver continues to wait for a silent server.
//
// Each caller decides what a SQLSTATE means. A code can be an outage for the inbox but not for retention.
package postgres
