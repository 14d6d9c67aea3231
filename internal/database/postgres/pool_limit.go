package postgres

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/millrace-go/millrace/internal/base/txcontext"
)

// OpenOn returns a sql.DB that takes its connections from pool.
//
// A sql.DB with a limit passes a freed connection straight to a waiting caller, or connects for that caller with a context of its
// own. Both bypass the pool's hooks, which may choose a tenant. So on a pool with hooks, the sql.DB has no limit, and callers wait
// in the pool itself. Read a pool's limit and waits with the functions of this file, because sql.DB.Stats then lacks them.
func OpenOn(pool *pgxpool.Pool) *sql.DB {
	state, config, h := &PoolState{behind: pool}, pool.Config(), &handovers{}
	connector, limit := pipelined(pool, h), int(config.MaxConns)
	if config.PrepareConn != nil || config.BeforeAcquire != nil || config.AfterRelease != nil { //nolint:staticcheck // pgx still calls BeforeAcquire
		connector, limit = timedConnector{connector, state}, 0
	} else {
		state.unhooked = pool
	}
	db := sql.OpenDB(connector)
	h.db = db
	db.SetMaxIdleConns(0) // idle connections belong to pool
	db.SetMaxOpenConns(limit)
	poolStates.Store(db, state)
	txcontext.SharePool(db, pool)
	return db
}

// PoolLimit returns how many connections db can have, or 0 if it has no limit.
func PoolLimit(db *sql.DB) int {
	if limit := db.Stats().MaxOpenConnections; limit > 0 {
		return limit
	}
	if behind := StateOf(db).behind; behind != nil {
		return int(behind.Stat().MaxConns())
	}
	return 0
}

// Exhausted reports whether all connections that db can have are in use, also by other users of the pgx pool behind it.
func Exhausted(db *sql.DB) bool {
	if behind := StateOf(db).behind; behind != nil {
		if stat := behind.Stat(); stat.AcquiredConns() >= stat.MaxConns() {
			return true
		}
	}
	limit := PoolLimit(db)
	return limit > 0 && db.Stats().InUse >= limit
}

// Waited returns how long the callers of db have waited for connections. It grows when a wait ends.
func Waited(db *sql.DB) time.Duration {
	return db.Stats().WaitDuration + time.Duration(StateOf(db).waited.Load())
}

// timedConnector adds up the waits in a pgx pool, whose own statistics omit the waits that fail.
type timedConnector struct {
	driver.Connector
	state *PoolState
}

func (c timedConnector) Connect(ctx context.Context) (driver.Conn, error) {
	began := time.Now()
	conn, err := c.Connector.Connect(ctx)
	c.state.waited.Add(int64(time.Since(began)))
	return conn, err
}
