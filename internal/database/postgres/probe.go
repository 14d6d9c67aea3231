package postgres

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"sync"
	"time"
)

// brieflyFull is how long a full pool passes a health check. A peak or a locked table fills the pools of all replicas, and taking those
// out of service would only add to the harm. But a silent database fills a pool too, so the time has a limit.
const brieflyFull = 30 * time.Second

// Probe tells a full pool from an unreachable database, for a health check that is repeated. The zero value is ready for concurrent use.
type Probe struct {
	mu        sync.Mutex
	fullSince time.Time // zero if the last check has not found the pool full
	failing   bool      // the database has failed a check, and only its answer ends that
}

// Ask returns the result of ask. full means that ask has not run, because the pool had no free connection. For brieflyFull, that is no
// error, and Ask does not wait for a connection, because its caller may have only a second.
func (p *Probe) Ask(ctx context.Context, db *sql.DB, ask func(context.Context, *sql.Conn) error) (full bool, err error) {
	wasFull := Exhausted(db)
	if wasFull && p.excuses() {
		return true, nil
	}
	connected := false
	err = OnConn(ctx, db, func(ctx context.Context, conn *sql.Conn) error {
		connected = true
		return ask(ctx, conn)
	})
	if full = !connected && ctx.Err() != nil && (wasFull || Exhausted(db)); full && p.excuses() {
		return true, nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if full && !p.failing {
		return true, fmt.Errorf("the pool has been full for %s: look for slow transactions, locks or a silent database: %w",
			time.Since(cmp.Or(p.fullSince, time.Now())).Round(time.Second), err)
	}
	p.fullSince, p.failing = time.Time{}, err != nil
	return false, err
}

// excuses notes that the pool is full, and reports whether the check passes nevertheless.
func (p *Probe) excuses() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.fullSince = cmp.Or(p.fullSince, time.Now())
	return !p.failing && time.Since(p.fullSince) < brieflyFull
}
