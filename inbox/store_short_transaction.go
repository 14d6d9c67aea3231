package inbox

import (
	"context"
	"database/sql"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	// ownTx has no settings, because its first statement makes those that it needs.
	ownTx = postgres.Tx{Commit: commit}
	// shortTx reads by index, and a frozen process cannot keep it open.
	shortTx = postgres.Tx{Idle: postgres.SettleTimeout, Lock: postgres.SettleTimeout, Durable: true, Planning: postgres.ByIndex, Commit: commit}
)

// beginClaimSQL makes a claim fail on a server that default_transaction_read_only has fenced, so that the consumer leaves it. lib/pq
// overrides that setting, because it begins each transaction with READ WRITE.
var beginClaimSQL = shortTx.In("select {{schema}}.clock(), concat({{settings}}, " +
	"case when current_setting('default_transaction_read_only')::boolean then set_config('transaction_read_only', 'on', true) end)")

// inClaimTx commits work with the settings of shortTx. It tells work the database's time.
func (s *Store) inClaimTx(ctx context.Context, work func(tx *sql.Tx, now time.Time) error) error {
	return ownTx.Run(ctx, s.db, func(tx *sql.Tx) error {
		var now time.Time
		if err := tx.QueryRowContext(ctx, s.query(beginClaimSQL)).Scan(&now, new(string)); err != nil {
			return err
		}
		return work(tx, now)
	})
}
