package migrations

import (
	"context"
	"database/sql"
	_ "embed"
	"strings"
)

// creatorsLock is the first key of the shared advisory lock by which the transactions that create a schema count each other.
const creatorsLock = 0x6d696c6c

// announceSQL takes that lock, and reports whether the role may count its holders.
const announceSQL = `select pg_try_advisory_xact_lock_shared($1::integer, 1) and has_table_privilege('pg_catalog.pg_locks', 'select') and has_function_privilege('pg_catalog.pg_lock_status()', 'execute')`

//go:embed sql/room_for_locks.sql
var roomForLocksSQL string

// create applies all migrations to a schema that has none, and reports whether it has done so.
//
// The transaction keeps a lock on each object that it creates. Many of them at once, as in parallel tests, would fill the lock
// table of a default server, and fail everybody's statements. So without room, create leaves the migrations to be applied one by one.
func (m *migrator) create(ctx context.Context, tx *sql.Tx) (bool, error) {
	for _, condition := range []string{announceSQL, roomForLocksSQL} { // in this order, so that of two callers, one counts both
		var holds bool
		if err := tx.QueryRowContext(ctx, condition, creatorsLock).Scan(&holds); err != nil || !holds {
			return false, err
		}
	}
	drop, err := m.dropKept(ctx, tx, m.scripts[0])
	if err != nil {
		return false, err
	}
	var steps strings.Builder
	writeSteps(&steps, m.scripts)
	note, handOver := m.names().KeepOwner()
	return true, m.execute(ctx, tx, drop, note, steps.String(), handOver, m.extendPrivileges(0, len(m.scripts)))
}
