package postgres

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// Grace is how long a driver has to cancel a statement in order. After that, its socket is closed.
	Grace = time.Second

	// looks is how often a borrowed connection is looked at within Grace.
	looks = 4

	// minTries is how often database/sql itself tries a call that meets a broken connection.
	minTries = 3
)

// ErrSilent means that a wait for PostgreSQL was given up. A statement may still have taken effect. The error wraps a
// *net.OpError, like the error of any other lost connection.
var ErrSilent = fmt.Errorf("PostgreSQL does not answer: %w", &net.OpError{Op: "read", Err: os.ErrDeadlineExceeded})

// loan is a connection taken from a pool, with a timer that ends waits on it.
//
// When a context ends, lib/pq only asks the server to cancel, and continues to read. If packets vanish, that read lasts as long
// as TCP tries. Closing the socket ends the read in the caller's own goroutine, and frees the connection's place in the pool.
type loan struct {
	db     *sql.DB
	conn   *sql.Conn
	raw    any // the driver's connection
	cancel context.CancelFunc
	once   sync.Once

	reachable atomic.Bool // through Held.Raw
	using     sync.Mutex  // locked within Held.Raw
	left      atomic.Bool // LeaveIfReadOnly has closed the connection

	mu       sync.Mutex
	timer    *time.Timer
	age      time.Duration
	overdue  int   // looks since the context ended
	cut      error // why the socket was closed
	returned bool
}

// borrow takes a connection and calls start with it. Unless it returns an error, the caller must call giveBack.
func borrow(ctx context.Context, db *sql.DB, start func(context.Context, *sql.Conn) error) (*loan, error) {
	for try, tries := 1, minTries; ; try++ {
		l := &loan{db: db, cancel: func() {}}
		err := l.begin(ctx, start)
		if err == nil {
			return l, nil
		}
		if try == 1 { // after a restart of the server, every idle connection is broken
			tries = max(tries, db.Stats().Idle+2)
			if PGX(l.raw) != nil { // db does not see the idle connections of a pgxpool.Pool
				tries = max(tries, PoolLimit(db)+1)
			}
		}
		if err = l.explain(err); l.conn == nil || try == tries || !errors.Is(err, driver.ErrBadConn) {
			return nil, err
		}
	}
}

func (l *loan) begin(ctx context.Context, start func(context.Context, *sql.Conn) error) (err error) {
	if attendantOf(ctx) != nil {
		ctx, l.cancel = context.WithTimeout(ctx, longestCall)
	}
	if l.conn, err = acquireFor(withoutLinger(ctx), l.db); err != nil {
		l.cancel()
		return ExplainRefusal(err)
	}
	l.watch(ctx)
	if err = start(ctx, l.conn); err != nil {
		if ReadOnly(err) {
			LeaveServer(l.db, l.conn)
		}
		l.giveBack()
	}
	return err
}

// watch starts the timer. Most loans end before it fires.
func (l *loan) watch(ctx context.Context) {
	l.raw = driverConn(l.conn)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.timer = time.AfterFunc(Grace/looks, func() {
		if l.look(ctx) {
			checkIdle(l.db)
		}
	})
}

// look closes the socket if the loan is overdue, and reports whether it did.
func (l *loan) look(ctx context.Context) (cut bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.returned {
		return false
	}
	link := linkOf(l.raw)
	if link.socket == nil {
		return false
	}
	l.age += Grace / looks
	if silent := attendantOf(ctx); silent != nil && l.age%pulse == 0 {
		go func() {
			if forgotten(ctx, l.db, link.pid) && ctx.Err() == nil { // giveBack ends ctx
				silent()
			}
		}()
	}
	if link.cancelled || ctx.Err() != nil {
		l.overdue++
		(*Held)(l).Release() // a handler that never returns must not keep the connection
	}
	if l.overdue < looks {
		l.timer.Reset(Grace / looks)
		return false
	}
	l.cut = fmt.Errorf("%w: %w", ErrSilent, cmp.Or(ctx.Err(), context.Canceled))
	Cut(link.socket)
	return true
}

// giveBack waits until the connection's rows or transaction have ended, and returns it to the pool. Every call waits for that.
func (l *loan) giveBack() {
	l.once.Do(func() {
		// A driver notices a closed socket only at its next call, and look can close an overdue loan's socket at any moment. A connection
		// that has left its server would cost a waiting caller one of its tries.
		if l.isOverdue() || l.left.Load() {
			enter(l.conn, discard)
		}
		_ = l.conn.Close() // fails only if database/sql has discarded the connection
		l.mu.Lock()
		defer l.mu.Unlock()
		l.returned = true
		l.timer.Stop()
		l.cancel()
	})
}

func (l *loan) isOverdue() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.overdue > 0
}

// explain replaces the driver's error about a socket that look has closed, and marks one that the other side has closed.
func (l *loan) explain(err error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil && l.cut != nil {
		return l.cut
	}
	return MarkLost(err)
}
