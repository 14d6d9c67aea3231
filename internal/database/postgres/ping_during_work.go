package postgres

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"sync"
	"time"

	"github.com/millrace-go/millrace/internal/process/backoff"
)

const (
	// Attend pings after each pulse, and gives up after a ping without an answer for maxSilence.
	pulse, maxSilence = 5 * time.Second, 10 * time.Second

	// longestCall limits a statement or transaction under Attend, in case only its own connection to a pooler is silent.
	longestCall = time.Hour

	// LastWords is how long a write that records finished work may delay a shutdown.
	LastWords = 2 * time.Second
)

type attendedKey struct{}

// attendedBy returns a context whose connections are watched. silent is called if the server has forgotten one. With nil, none is watched.
func attendedBy(ctx context.Context, silent func()) context.Context {
	return context.WithValue(ctx, attendedKey{}, silent)
}

// attendantOf returns the function of attendedBy, or nil.
func attendantOf(ctx context.Context) (silent func()) {
	silent, _ = ctx.Value(attendedKey{}).(func())
	return silent
}

// Attend runs work whose statements may rightly take long, and pings the pools meanwhile. If a pool is silent, or the server
// has forgotten a connection of the work, Attend cancels the work and returns ErrSilent. It skips pools that are nil.
func Attend[T any](ctx context.Context, work func(context.Context) (T, error), pools ...*sql.DB) (T, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	var pinging sync.WaitGroup
	defer pinging.Wait()
	defer cancel(nil)
	for _, db := range pools {
		if db == nil {
			continue
		}
		pinging.Go(func() {
			for {
				if backoff.Sleep(ctx, pulse) != nil {
					return
				}
				if Silent(ctx, db, maxSilence) {
					cancel(ErrSilent)
				}
			}
		})
	}
	result, err := work(attendedBy(ctx, func() { cancel(ErrSilent) }))
	if err != nil && errors.Is(context.Cause(ctx), ErrSilent) {
		err = ErrSilent
	}
	return result, err
}

//go:embed sql/forgotten.sql
var forgottenSQL string

// forgotten asks on another connection whether a session that seems to be at work has ended or is idle. Without an answer it
// returns false.
func forgotten(ctx context.Context, db *sql.DB, pid int64) (gone bool) {
	ctx, cancel := context.WithTimeout(attendedBy(ctx, nil), pulse)
	defer cancel()
	err := OnConn(ctx, db, func(ctx context.Context, conn *sql.Conn) error {
		own := linkOf(driverConn(conn)).pid
		return conn.QueryRowContext(ctx, forgottenSQL, pid, own, maxSilence.Milliseconds()).Scan(&gone)
	})
	return err == nil && gone
}

// Silent reports whether a ping gets no answer within the limit. A refusal is an answer, and an exhausted pool proves nothing.
func Silent(ctx context.Context, db *sql.DB, limit time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if Exhausted(db) {
		return false
	}
	return Ping(ctx, db) != nil && errors.Is(ctx.Err(), context.DeadlineExceeded)
}

// Outlast returns a context that ends the given time after ctx. If ctx has ended already, the time starts at once.
func Outlast(ctx context.Context, by time.Duration) (context.Context, context.CancelFunc) {
	longer, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(by, cancel) })
	return longer, func() {
		stop()
		cancel()
	}
}

// Settling returns the context for a write that records finished work. It ends after SettleTimeout, or LastWords after ctx.
// It is marked by Bookkeeping.
func Settling(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, end := Outlast(Bookkeeping(ctx), LastWords)
	ctx, cancel := context.WithTimeout(ctx, SettleTimeout)
	return ctx, func() {
		cancel()
		end()
	}
}
