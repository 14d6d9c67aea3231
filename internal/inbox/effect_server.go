package inbox

import (
	"context"
	"database/sql"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// This file asks the database server whether it is to blame for a failed attempt. Only the event's own failures count towards its
// limit of retries. If an outage counted, healthy events would become dead letters. If a real failure did not count, its event would
// be retried for ever. failure.Judge decides what the answers mean.

// answerTimeout is how long a ping may take before the database counts as unavailable.
const answerTimeout = time.Second

const anchorSQL = "select {{schema}}.anchor()"

// server is the database server, as a Store sees it after a failure.
type server struct {
	db        *sql.DB
	anchorSQL string
	lastSeen  atomic.Pointer[incarnation] // a change shows a restart
}

// incarnation identifies one run of the database server, from a start to the next restart or failover.
type incarnation struct {
	anchor string    // the result of anchorSQL, which each restart or failover changes
	seen   time.Time // when the Store first read this anchor
}

// answers reports whether the database answers a ping in time.
func (s *server) answers(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	return postgres.Ping(ctx, s.db) == nil
}

// timedOutInSilence reports whether an effect ran out of time because the database did not answer. ctx is the effect's context.
//
// An error with an SQLSTATE is an answer. Otherwise a ping decides. If the pool has no connection left for a ping, the only
// evidence is a closed socket: Millrace closes it when the server ignores the request to cancel a statement.
func (s *server) timedOutInSilence(ctx context.Context, err error) bool {
	if !errors.Is(ctx.Err(), context.DeadlineExceeded) || postgres.State(err) != "" {
		return false
	}
	if postgres.Exhausted(s.db) {
		return errors.Is(err, net.ErrClosed)
	}
	return postgres.Silent(context.WithoutCancel(ctx), s.db, 2*answerTimeout)
}

// ranThrough reports whether the database answers, and has neither restarted nor been replaced since the given time. That is proven
// if it still has an anchor that the Store saw before that time.
//
// Only ranThrough reads the anchor, so that a healthy event costs no extra statement. The first call therefore has nothing to
// compare with, and returns false. If the event fails in the same way at its next delivery, that call can tell.
func (s *server) ranThrough(ctx context.Context, since time.Time) bool {
	ctx, cancel := context.WithTimeout(ctx, postgres.SettleTimeout)
	defer cancel()
	var anchor string
	if err := postgres.QueryRow(ctx, s.db, s.anchorSQL).Scan(&anchor); err != nil {
		return false
	}
	known := s.lastSeen.Load()
	if known == nil || known.anchor != anchor {
		s.lastSeen.CompareAndSwap(known, &incarnation{anchor, time.Now()})
		return false
	}
	return known.seen.Before(since)
}
