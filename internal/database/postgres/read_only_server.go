package postgres

// After a switchover, the database's name can lead to the standby for some seconds. Connections that open then are healthy, so a busy
// pool would keep them for ever. A refused write therefore closes them, as often as the pool's renewal allows. A pool that only
// reads from a standby keeps its connections.

import (
	"context"
	"database/sql"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// OnReadOnlyServer tells a standby or a fenced primary from a transaction that has chosen to be read-only. It sends nothing, because
// the server reports both settings by itself.
func OnReadOnlyServer(conn *pgconn.PgConn) bool {
	return conn.ParameterStatus("in_hot_standby") == "on" || conn.ParameterStatus("default_transaction_read_only") == "on"
}

// LeaveServer closes a connection whose server refuses writes, if MayLeave agrees.
func LeaveServer(db *sql.DB, conn *sql.Conn) {
	if MayLeave(db) {
		Discard(conn)
	}
}

// LeaveIfReadOnly is LeaveServer for a transaction that has failed with err. h may be nil: on lib/pq, a standby refuses BEGIN itself.
func (h *Held) LeaveIfReadOnly(err error) {
	if h == nil || !ReadOnly(err) {
		return
	}
	_ = h.Raw(func(raw any) error { // fails only if the transaction has lost its connection
		if OnReadOnlyServer(PGX(raw).PgConn()) && MayLeave(h.db) {
			closePGX(raw)
			h.left.Store(true)
		}
		return nil
	})
}

// Keys in the custom data of a service pool's connection.
const (
	// refusedKey marks a connection on which a read-only server has refused a write, and which its pool will close.
	refusedKey = "millrace.refused_write"
	// loginKey has the time of the login.
	loginKey = "millrace.login"
)

// maxReuse is the lifetime of a sql.DB's connections from the handover of a marked connection until that connection closes.
const maxReuse = 10 * time.Millisecond

// handovers makes a full sql.DB return marked connections to their pgx pool, which closes them.
//
// It limits the lifetime of connections, because driver.ErrBadConn would use up the tries of the waiting caller. It lifts that limit
// again, because database/sql connects for one waiting caller at a time, so one slow login would stall all callers.
type handovers struct {
	db *sql.DB

	mu     sync.Mutex
	marked int
}

// watch runs when db passes conn to a waiting caller. It counts each mark once, until conn closes.
func (h *handovers) watch(_ context.Context, conn *pgx.Conn) error {
	if data := conn.PgConn().CustomData(); data[refusedKey] != nil {
		delete(data, refusedKey)
		h.count(1)
		closed := conn.PgConn().CleanupDone()
		go func() {
			<-closed
			h.count(-1)
		}()
	}
	return nil
}

func (h *handovers) count(change int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	// Clear both limits first, because database/sql can panic if a limit is lowered during Close. db has no idle connections.
	h.db.SetConnMaxIdleTime(0)
	h.db.SetConnMaxLifetime(0)
	if h.marked += change; h.marked > 0 {
		h.db.SetConnMaxLifetime(maxReuse)
	}
}

// NewServicePool opens a pool that leaves a read-only server after any refused write, also one in a transaction that Millrace never sees.
// A connection closes only when its user has returned it, because that user may roll back to a savepoint and continue.
func NewServicePool(ctx context.Context, config *pgxpool.Config) (*pgxpool.Pool, error) {
	var opened atomic.Pointer[pgxpool.Pool] // the pool can connect before its constructor returns
	config = config.Copy()
	config.ConnConfig.AfterConnect = func(_ context.Context, conn *pgconn.PgConn) error {
		conn.CustomData()[loginKey] = time.Now()
		return nil
	}
	staysOpen := config.ConnConfig.OnPgError
	config.ConnConfig.OnPgError = func(conn *pgconn.PgConn, err *pgconn.PgError) bool {
		if pool := opened.Load(); pool != nil && ReadOnly(err) && OnReadOnlyServer(conn) {
			login, _ := conn.CustomData()[loginKey].(time.Time)
			if renewPGX(pool).beganAfter(login) {
				conn.CustomData()[refusedKey] = true
			}
		}
		return staysOpen(conn, err)
	}
	pool, err := pgxpool.NewWithConfig(ctx, config)
	opened.Store(pool)
	return pool, err
}
