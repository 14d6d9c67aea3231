package nesting

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// identitySQL describes where a session's statements take effect: the running server, the database, the role and the search path. A
// copy of a cluster has the same system identifier, but another start time.
const identitySQL = `select concat_ws('/', extract(epoch from pg_postmaster_start_time()), current_database(), session_user, current_setting('search_path'))`

// ErrOtherDatabase refuses a transaction that the application began elsewhere.
var ErrOtherDatabase = fmt.Errorf("%w: it has another database, role or search_path: call outbox.IndependentTx or pgxtx.Independent", ErrCannotJoin)

// CheckDatabase returns ErrOtherDatabase unless tx and db reach the same database. A sql.Tx does not tell its pool, so the server
// is asked. The pool's answer is remembered. Asking each time would need a second connection for each transaction, which a busy
// pool does not have.
func CheckDatabase(ctx context.Context, tx *sql.Tx, db *sql.DB) error {
	var ofTx string
	if err := tx.QueryRowContext(ctx, identitySQL).Scan(&ofTx); err != nil {
		return err
	}
	last := &postgres.StateOf(db).Database
	if known := last.Load(); known != nil && *known == ofTx {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, postgres.SettleTimeout)
	defer cancel()
	var ofDB string
	if err := postgres.QueryRow(ctx, db, identitySQL).Scan(&ofDB); err != nil {
		return fmt.Errorf("ask a second connection of the pool for its database: %w", err)
	}
	last.Store(&ofDB)
	if ofTx != ofDB {
		return ErrOtherDatabase
	}
	return nil
}
