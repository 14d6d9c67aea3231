package nesting

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"weak"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// identitySQL describes where a session's statements take effect: the running server, the database and the role, and in a second line
// the search path. A copy of a cluster has the same system identifier, but another start time.
const identitySQL = `select concat_ws('/', extract(epoch from pg_postmaster_start_time()), current_database(), session_user) || chr(10) || current_setting('search_path')`

var (
	// ErrOtherDatabase refuses a transaction that was begun elsewhere.
	ErrOtherDatabase = fmt.Errorf("%w: it has another database, role or search_path: call outbox.IndependentTx or pgxtx.Independent", ErrCannotJoin)

	errOtherPool = fmt.Errorf("%w; to join it, give both pools the same role and search_path, or use the pool that began it, "+
		"which in a pipeline's handler is p.DB()", ErrOtherDatabase)
)

// agreeing is a key among the notes of a pool. It names another pool with the same database, role and search path.
type agreeing struct{ pool weak.Pointer[sql.DB] }

// CheckDatabase returns ErrOtherDatabase unless statements that are meant for db may run in t, which must have a *sql.Tx.
func (t Target) CheckDatabase(ctx context.Context, db *sql.DB) error {
	if t.Outer != nil && !t.OtherPool {
		return nil
	}
	owner, known := t.pool.(*sql.DB)
	if t.Outer == nil || !known {
		_, err := compare(ctx, t.Tx.SQL, db)
		return err
	}
	notes, key := &postgres.StateOf(db).Notes, agreeing{weak.Make(owner)}
	if _, agree := notes.Load(key); agree {
		return nil
	}
	onlyPath, err := compare(ctx, t.Tx.SQL, db)
	if onlyPath { // the transaction may have set a path for itself
		err = comparePools(ctx, owner, db)
	}
	if errors.Is(err, ErrOtherDatabase) {
		return errOtherPool
	}
	if err == nil {
		notes.Store(key, true)
	}
	return err
}

// compare returns ErrOtherDatabase unless tx and db have one identity, and tells whether only their search paths differ. A sql.Tx does
// not tell its pool, so the server is asked. The pool's answer is remembered. Asking each time would need a second connection for each
// transaction, which a busy pool does not have.
func compare(ctx context.Context, tx *sql.Tx, db *sql.DB) (onlyPath bool, err error) {
	var ofTx string
	if err := tx.QueryRowContext(ctx, identitySQL).Scan(&ofTx); err != nil {
		return false, err
	}
	if known := postgres.StateOf(db).Database.Load(); known != nil && *known == ofTx {
		return false, nil
	}
	ofDB, err := identityOf(ctx, db)
	if err != nil || ofTx == ofDB {
		return false, err
	}
	login, _, _ := strings.Cut(ofDB, "\n")
	return strings.HasPrefix(ofTx, login+"\n"), ErrOtherDatabase
}

// comparePools returns ErrOtherDatabase unless owner has the identity that db has just given.
func comparePools(ctx context.Context, owner, db *sql.DB) error {
	ofOwner, err := identityOf(postgres.Bookkeeping(ctx), owner)
	if err == nil && ofOwner != *postgres.StateOf(db).Database.Load() {
		return ErrOtherDatabase
	}
	return err
}

func identityOf(ctx context.Context, db *sql.DB) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, postgres.SettleTimeout)
	defer cancel()
	var identity string
	if err := postgres.QueryRow(ctx, db, identitySQL).Scan(&identity); err != nil {
		return "", fmt.Errorf("ask a second connection of the pool for its database: %w", err)
	}
	postgres.StateOf(db).Database.Store(&identity)
	return identity, nil
}
