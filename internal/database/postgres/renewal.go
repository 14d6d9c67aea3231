package postgres

import (
	"database/sql"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	// renewalRound is the least time between two renewals of a pool.
	renewalRound = 2 * time.Second

	// minLeaving is how many connections may leave a pool in one round, however small the pool seems. A sql.DB from
	// stdlib.OpenDBFromPool does not count the idle connections of its pgx pool.
	minLeaving = 8
)

// renewal limits how often refused writes replace the connections of one pool. A server can refuse writes for hours, and without the
// limit, nearly each read would need a login.
//
// A refused write begins a round, unless one is running. In a round, a pgx pool is reset once. That reset cannot close the connections
// that are in use, so their number may also close one by one.
type renewal struct {
	mu      sync.Mutex
	began   time.Time // of the last round
	leaving int       // how many connections may still close in this round
}

// Renew closes the connections of a pool whose server has refused a write, unless it has just done so. A connection in use closes
// when it returns to the pool.
func Renew(pool *pgxpool.Pool) { renewPGX(pool) }

// MayLeave reports whether the caller should close its connection of db, on which the server refuses writes. If db has a pgx pool
// behind it, MayLeave also renews that pool.
func MayLeave(db *sql.DB) bool {
	state := StateOf(db)
	if state.behind != nil {
		return renewPGX(state.behind).leave()
	}
	state.renewal.begin(func() int { return db.Stats().OpenConnections })
	return state.renewal.leave()
}

func renewPGX(pool *pgxpool.Pool) *renewal {
	r := renewalOf(pool)
	r.begin(func() int {
		inUse := pool.Stat().AcquiredConns() // a full sql.DB passes these from caller to caller, and never returns them
		pool.Reset()
		return int(inUse)
	})
	return r
}

// begin calls reset if a round is due. reset returns the number of connections that remain open.
func (r *renewal) begin(reset func() (remaining int)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.began) < renewalRound {
		return
	}
	r.began = time.Now()
	r.leaving = max(reset(), minLeaving)
}

func (r *renewal) leave() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.leaving == 0 {
		return false
	}
	r.leaving--
	return true
}

// beganAfter reports whether the last round began after the given time.
func (r *renewal) beganAfter(t time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.began.After(t)
}
