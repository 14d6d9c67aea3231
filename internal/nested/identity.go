package nested

import (
	"context"
	"database/sql"
	_ "embed"
	"fmt"
	"runtime"
	"sync"
	"weak"

	"github.com/millrace-go/millrace/internal/postgres"
)

//go:embed sql/identity.sql
var identitySQL string

// ErrOtherDatabase refuses a transaction that the application began elsewhere.
var ErrOtherDatabase = fmt.Errorf("%w: it has another database, role or search_path: call outbox.IndependentTx or pgxtx.Independent", ErrCannotJoin)

// identities maps a weak pointer to a sql.DB to its last answer to identitySQL. Asking each time would need a second connection for
// each transaction, which a busy pool does not have.
var identities sync.Map

// CheckDatabase returns ErrOtherDatabase unless tx and db reach the same database. A sql.Tx does not tell its pool, so the server
// is asked.
func CheckDatabase(ctx context.Context, tx *sql.Tx, db *sql.DB) error {
	var ofTx, ofDB string
	if err := tx.QueryRowContext(ctx, identitySQL).Scan(&ofTx); err != nil {
		return err
	}
	key := weak.Make(db)
	if known, _ := identities.Load(key); known == ofTx {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, postgres.SettleTimeout)
	defer cancel()
	if err := postgres.QueryRow(ctx, db, identitySQL).Scan(&ofDB); err != nil {
		return fmt.Errorf("ask a second connection of the pool for its database: %w", err)
	}
	if _, known := identities.Swap(key, ofDB); !known {
		runtime.AddCleanup(db, identities.Delete, any(key))
	}
	if ofTx != ofDB {
		return ErrOtherDatabase
	}
	return nil
}
