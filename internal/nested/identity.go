package nested

import (
	"context"
	"database/sql"
	_ "embed"
	"fmt"

	"github.com/millrace-go/millrace/internal/attached"
	"github.com/millrace-go/millrace/internal/postgres"
)

//go:embed sql/identity.sql
var identitySQL string

// ErrOtherDatabase refuses a transaction that the application began elsewhere.
var ErrOtherDatabase = fmt.Errorf("%w: it has another database, role or search_path: call outbox.IndependentTx or pgxtx.Independent", ErrCannotJoin)

// identities has each pool's last answer to identitySQL. Asking each time would need a second connection for
// each transaction, which a busy pool does not have.
var identities attached.Map[sql.DB, string]

// CheckDatabase returns ErrOtherDatabase unless tx and db reach the same database. A sql.Tx does not tell its pool, so the server
// is asked.
func CheckDatabase(ctx context.Context, tx *sql.Tx, db *sql.DB) error {
	var ofTx, ofDB string
	if err := tx.QueryRowContext(ctx, identitySQL).Scan(&ofTx); err != nil {
		return err
	}
	if known, ok := identities.Load(db); ok && known == ofTx {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, postgres.SettleTimeout)
	defer cancel()
	if err := postgres.QueryRow(ctx, db, identitySQL).Scan(&ofDB); err != nil {
		return fmt.Errorf("ask a second connection of the pool for its database: %w", err)
	}
	identities.Store(db, ofDB)
	if ofTx != ofDB {
		return ErrOtherDatabase
	}
	return nil
}
