package throttle

import (
	"context"
	"database/sql"
	_ "embed"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/reserve.sql
var reserveSQL string

const (
	// headroom widens the gap between two tokens. Calls travel for different times, so at the exact rate a provider would see too many.
	headroom = 1.05
	// horizon is how far ahead a process reserves a token. A process that ends takes its tokens with it.
	horizon = 5 * time.Second
	// stride limits a reservation: one statement reserves at most this much time's worth of tokens. At a high rate, a statement
	// for each token would be too slow.
	stride = 50 * time.Millisecond
)

// Rate gives out a consumer's tokens at even gaps. All processes take them from one row of inbox_rate, and only for deliveries
// that wait. So busy processes take turns, and a single one gets the whole rate. A nil Rate sets no limit.
type Rate struct {
	db                  *sql.DB
	statement, consumer string
	gap                 time.Duration

	waiting  atomic.Int64
	refunded chan time.Time

	// Only the delivery that has put an element into first uses the fields below it. The others queue there in their order.
	first    chan struct{}
	next     time.Time // when the first reserved token may be used
	reserved int64
}

// NewRate returns a Rate that allows the given number of events in each period.
func NewRate(db *sql.DB, schema, consumer string, events int, per time.Duration) *Rate {
	return &Rate{
		db: db, statement: postgres.Statement(reserveSQL, schema), consumer: consumer,
		gap:   max(time.Duration(headroom*float64(per)/float64(events)), time.Microsecond),
		first: make(chan struct{}, 1), refunded: make(chan time.Time, 1),
	}
}

func (r *Rate) wait(ctx context.Context) error {
	if r == nil {
		return nil
	}
	r.waiting.Add(1)
	defer r.waiting.Add(-1)
	select {
	case r.first <- struct{}{}:
		defer func() { <-r.first }()
	case <-ctx.Done():
		return ctx.Err()
	}
	for {
		if r.reserved == 0 || time.Since(r.next) > stride {
			if err := r.reserve(ctx); err != nil {
				return err
			}
		}
		select {
		case at := <-r.refunded:
			// A refunded token is dropped if it would be used close to another token.
			if time.Since(at) < r.gap/2 && time.Until(r.next) > r.gap/2 {
				return nil
			}
		case <-time.After(time.Until(r.next)):
			if r.reserved > 0 {
				r.next, r.reserved = r.next.Add(r.gap), r.reserved-1
				return nil
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// reserve sets next and reserved. If no token is near, next is the time to ask again.
func (r *Rate) reserve(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, postgres.SettleTimeout)
	defer cancel()
	tokens := max(min(r.waiting.Load(), int64(stride/r.gap)), 1)
	var granted bool
	var microseconds int64
	err := postgres.QueryRow(ctx, r.db, r.statement, r.consumer, r.gap.Microseconds(), tokens, horizon.Microseconds()).Scan(&granted, &microseconds)
	if err != nil {
		return failure.Infrastructure("take a token of the rate limit", err)
	}
	wait := time.Duration(microseconds) * time.Microsecond
	if !granted {
		tokens, wait = 0, wait-rand.N(horizon) // chance decides which process asks first
	}
	r.next, r.reserved = time.Now().Add(max(wait, 0)), tokens
	return nil
}

func (r *Rate) refund() {
	if r == nil {
		return
	}
	select {
	case r.refunded <- time.Now():
	default: // more than one spare token would make a burst
	}
}
