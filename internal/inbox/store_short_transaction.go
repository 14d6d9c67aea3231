package inbox

// This file has the transactions in which only the inbox's own statements run, and no effect.

import (
	"context"
	"database/sql"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	// ownTx sends no settings after BEGIN. Use it if the first statement sets the time limits itself, which saves a round trip.
	ownTx = postgres.Tx{Commit: Commit}
	// ShortTx has time limits, so a frozen process cannot keep its locks. It also makes the planner use indexes, because the
	// statistics of the inbox can be far behind its content.
	ShortTx = postgres.Tx{Idle: postgres.SettleTimeout, Lock: postgres.SettleTimeout, Durable: true, Planning: postgres.ByIndex, Commit: Commit}
)

// beginClaimSQL is the first statement of a claim. It applies the settings of ShortTx and returns the database's time. The second
// column exists only to run the calls of set_config.
//
// The statement also makes the transaction read-only if the server has default_transaction_read_only on, as an old primary may have
// after a switchover. The claim then fails, and the consumer leaves that server. Without this step, the claim would succeed on
// lib/pq, which begins each transaction with READ WRITE.
var beginClaimSQL = ShortTx.In("select {{schema}}.clock(), concat({{settings}}, " +
	"case when current_setting('default_transaction_read_only')::boolean then set_config('transaction_read_only', 'on', true) end)")

// inClaimTx runs work in a transaction that begins with beginClaimSQL, and commits. now is the time by the database's clock.
func (s *Store) inClaimTx(ctx context.Context, work func(tx *sql.Tx, now time.Time) error) error {
	return ownTx.Run(ctx, s.db, func(tx *sql.Tx) error {
		var now time.Time
		var unusedSettings string
		if err := tx.QueryRowContext(ctx, s.SQL(beginClaimSQL)).Scan(&now, &unusedSettings); err != nil {
			return err
		}
		return work(tx, now)
	})
}
