package activity

import (
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/outage"
)

const (
	// longWait is the mean wait for a connection from which a full pool does harm. A busy pool is often full for a moment.
	longWait = 100 * time.Millisecond

	// These numbers of readings in a row change the verdict on a pool. The end takes longer, so that a pool at its limit logs few lines.
	looksToBegin, looksToEnd = 3, 10

	// ownUse is how many connections Millrace's own work can hold for some seconds, as at a start. While no handler runs, a pool of
	// that size counts as used up only after looksToEnd readings.
	ownUse = 2
)

var (
	errPool = errors.New("requests and handlers wait for a connection: keep slow calls out of transactions with handlers.Call, " +
		"lower a slow consumer's Parallelism, or raise pool_max_conns (without a pgx pool, SetMaxOpenConns); " +
		"behind a pooler, keep the pools of all replicas together within the pooler's size instead")
	poolUsedUp = outage.Lines{
		Begins: "The pool is used up",
		Lasts:  "The pool is still used up",
		Ends:   "The pool has free connections again",
	}
)

// pool judges a pool by its statistics. Only Monitor.Run changes it.
type pool struct {
	db     *sql.DB
	usedUp atomic.Bool
	log    outage.Log

	last    usage
	starved bool // at the last look
	against int  // looks in a row that contradict usedUp
}

// usage is one reading of a pool's statistics.
type usage struct {
	inUse, limit int
	waits        int64
	waited       time.Duration // grows only when a wait ends
}

// PoolUsedUp reports whether all connections have been in use for some seconds, while callers waited for one.
func (m *Monitor) PoolUsedUp() bool { return m.pool.usedUp.Load() }

func (m *Monitor) lookAtPool() {
	p := &m.pool
	var attempts []string
	for name, c := range m.Consumers() {
		if stats := c.Stats(); stats.Attempts > 0 {
			attempts = append(attempts, fmt.Sprintf("%s: %d for up to %s", name, stats.Attempts, stats.Longest.Round(100*time.Millisecond)))
		}
	}
	if !p.judge(usageOf(p.db), len(attempts) > 0) {
		p.log.Ended(m.logger, poolUsedUp, nil)
		return
	}
	slices.Sort(attempts)
	p.log.Failed(m.logger, poolUsedUp, errPool, watermill.LogFields{"max_open_connections": p.last.limit, "running_attempts": strings.Join(attempts, ", ")})
}

// usageOf includes the pgx pool behind db, because its other users do not pass through db.
func usageOf(db *sql.DB) usage {
	stats := db.Stats()
	u := usage{stats.InUse, postgres.PoolLimit(db), stats.WaitCount, stats.WaitDuration}
	if behind, ok := txcontext.Source(db).(*pgxpool.Pool); ok {
		stat := behind.Stat()
		u.inUse = max(u.inUse, int(stat.AcquiredConns()))
		u.waits += stat.EmptyAcquireCount() + stat.CanceledAcquireCount()
		u.waited += stat.EmptyAcquireWaitTime()
	}
	return u
}

// judge takes the next reading, and reports whether the pool is used up.
func (p *pool) judge(now usage, handling bool) bool {
	waits, waited := now.waits-p.last.waits, now.waited-p.last.waited
	switch p.last = now; {
	case now.limit == 0 || now.inUse < now.limit:
		p.starved = false
	case waited == 0: // no wait has ended, so those that had begun continue
		p.starved = p.starved || waits > 0
	default:
		p.starved = waited >= longWait*time.Duration(waits)
	}
	switch p.against++; {
	case p.starved == p.usedUp.Load():
		p.against = 0
	case p.starved && p.against >= looksToBegin && (handling || now.limit > ownUse), p.against == looksToEnd:
		p.against = 0
		p.usedUp.Store(p.starved)
	}
	return p.usedUp.Load()
}
