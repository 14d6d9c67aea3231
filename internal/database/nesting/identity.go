package nesting

import (
	"context"
	"database/sql"
	"fmt"
	"weak"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

const (
	// identitySQL describes where a session's statements take effect. A copy of a cluster has the same system identifier, but another
	// start time.
	identitySQL = `select concat_ws('/', extract(epoch from pg_postmaster_start_time()), current_database(), session_user),
		current_user::text, current_setting('search_path')`

	// untouchedSQL also tells whether role and search path are still those of the login. It costs about a millisecond more.
	untouchedSQL = identitySQL + `, current_user = session_user and (select source <> 'session' from pg_catalog.pg_settings where name = 'search_path')`

	ownPool = "use the pool that began it, which in a pipeline's handler is p.DB()"
)

var (
	// ErrOtherDatabase refuses a transaction that was begun elsewhere.
	ErrOtherDatabase = fmt.Errorf("%w: it has another database, role or search_path: call outbox.IndependentTx or pgxtx.Independent", ErrCannotJoin)

	errOtherPool = fmt.Errorf("%w; to join it, give both pools the same role and search_path, or %s", ErrOtherDatabase, ownPool)
	errHooks     = fmt.Errorf("%w: it belongs to another pool, so the hooks of this one, which may set a tenant, have not run for it: %s", ErrCannotJoin, ownPool)
)

// identity is a result of identitySQL.
type identity struct{ login, role, path string }

// lastIdentity is the key of a pool's last answer among its notes.
type lastIdentity struct{}

// agreeing is a key among the notes of a pool. It names another pool with the same identity.
type agreeing struct{ pool weak.Pointer[sql.DB] }

// CheckDatabase returns ErrCannotJoin unless statements that are meant for db may run in t, which must have a *sql.Tx.
func (t Target) CheckDatabase(ctx context.Context, db *sql.DB) error {
	if t.Outer != nil && !t.OtherPool {
		return nil
	}
	if owner, known := t.pool.(*sql.DB); known && t.Outer != nil {
		return checkOtherPool(ctx, t.Tx.SQL, owner, db)
	}
	var ofTx identity // a sql.Tx does not tell its pool, so the server is asked
	if err := t.Tx.SQL.QueryRowContext(ctx, identitySQL).Scan(&ofTx.login, &ofTx.role, &ofTx.path); err != nil {
		return err
	}
	fits := func(ofDB identity) bool { return ofDB.login == ofTx.login && ofDB.path == ofTx.path } // its owner may have set a role
	ofDB, err := identityOf(ctx, db, fits)
	if err == nil && !fits(ofDB) {
		return ErrOtherDatabase
	}
	return err
}

// checkOtherPool accepts a transaction of owner if it has the identity of db, or if owner has. Only the second is remembered, because
// the next transaction may set another tenant's role or path.
func checkOtherPool(ctx context.Context, tx *sql.Tx, owner, db *sql.DB) error {
	state, key := postgres.StateOf(db), agreeing{weak.Make(owner)}
	if state.Hooked() {
		return errHooks
	}
	if _, agree := state.Notes.Load(key); agree {
		return nil
	}
	var ofTx identity
	var untouched bool
	if err := tx.QueryRowContext(ctx, untouchedSQL).Scan(&ofTx.login, &ofTx.role, &ofTx.path, &untouched); err != nil {
		return err
	}
	ofDB, err := identityOf(ctx, db, ofTx.is)
	switch {
	case err != nil:
		return err
	case ofDB == ofTx && !untouched:
		return nil
	case ofDB == ofTx:
	case ofDB.login != ofTx.login, untouched, postgres.PoolLimit(owner) == 1: // tx has the only connection of such a pool
		return errOtherPool
	default:
		ofOwner, err := identityOf(postgres.Bookkeeping(ctx), owner, ofDB.is)
		if err != nil {
			return err
		}
		if ofOwner != ofDB {
			return errOtherPool
		}
	}
	state.Notes.Store(key, true)
	return nil
}

func (i identity) is(other identity) bool { return i == other }

// identityOf returns the pool's last answer if that fits, and otherwise asks again. Asking each time would need a second connection for
// each transaction, which a busy pool does not have.
func identityOf(ctx context.Context, db *sql.DB, fits func(identity) bool) (identity, error) {
	notes := &postgres.StateOf(db).Notes
	noted, _ := notes.Load(lastIdentity{})
	if last, known := noted.(identity); known && fits(last) {
		return last, nil
	}
	ctx, cancel := context.WithTimeout(ctx, postgres.SettleTimeout)
	defer cancel()
	var asked identity
	if err := postgres.QueryRow(ctx, db, identitySQL).Scan(&asked.login, &asked.role, &asked.path); err != nil {
		return identity{}, fmt.Errorf("ask a second connection of the pool for its database: %w", err)
	}
	notes.Store(lastIdentity{}, asked)
	return asked, nil
}
