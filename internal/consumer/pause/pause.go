// Package pause tells the deliveries of a process whether an operator has paused their consumer.
//
// An event must not pay a round trip for that. So inbox.Subscriber reports the pauses that its poll has seen, and deliveries look at
// that reading. A delivery asks the database only if the reading is missing or too old.
package pause

import (
	"cmp"
	"context"
	"database/sql"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/millrace-go/millrace/internal/base/attachment"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

// maxAge is how long a reading is trusted, and so the longest time until a pause takes effect. It also limits the query.
const maxAge = 3 * time.Second

const pausedSQL = `select consumer from {{schema}}.inbox_pause`

// watches is global, because DeadLetter uses the reading of an inbox.Subscriber that it does not know.
var watches attachment.Map[sql.DB, *sync.Map] // by schema

// Watch holds the paused consumers of one schema. It is safe for concurrent use.
type Watch struct {
	schema string
	latest atomic.Pointer[reading]

	mu     sync.Mutex
	asking bool // a delivery is reading the table
}

// reading is one answer of the database.
type reading struct {
	paused   []string
	at       time.Time     // when the query began; zero = no query has succeeded
	replaced chan struct{} // closed when another reading takes its place
}

// Of returns the Watch that all users of db and schema share.
func Of(db *sql.DB, schema string) *Watch {
	schema = cmp.Or(schema, postgres.DefaultSchema)
	fresh := &Watch{schema: schema}
	fresh.latest.Store(&reading{replaced: make(chan struct{})})
	schemas, _ := watches.LoadOrStore(db, new(sync.Map))
	found, _ := schemas.LoadOrStore(schema, fresh)
	w, _ := found.(*Watch)
	return w
}

// Has reports whether the consumer was paused at the latest reading.
func (w *Watch) Has(consumer string) bool { return slices.Contains(w.latest.Load().paused, consumer) }

// Free reports whether a recent reading has found no pause at all. Then a delivery need not call Wait.
func (w *Watch) Free() bool {
	r := w.latest.Load()
	return len(r.paused) == 0 && time.Since(r.at) < maxAge
}

// Paused is like Has, but first replaces a reading that is missing or too old.
func (w *Watch) Paused(ctx context.Context, stopping <-chan struct{}, db *sql.DB, consumer string) bool {
	if w.Free() {
		return false
	}
	w.Wait(ctx, stopping, db, "") // no consumer has that name, so this waits only for the reading
	return w.Has(consumer)
}

// Note stores the result of a query that began at the given time.
func (w *Watch) Note(paused []string, at time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !at.Before(w.latest.Load().at) {
		w.replace(paused, at)
	}
}

func (w *Watch) replace(paused []string, at time.Time) {
	close(w.latest.Swap(&reading{paused: paused, at: at, replaced: make(chan struct{})}).replaced)
}

// Wait blocks while the consumer is paused. It returns false if ctx ends or stopping is closed first.
//
// While the table cannot be read, the latest reading holds. Without any reading the delivery continues, so that it meets and reports
// the database's error itself.
func (w *Watch) Wait(ctx context.Context, stopping <-chan struct{}, db *sql.DB, consumer string) bool {
	for first := true; ; first = false {
		r := w.latest.Load()
		paused, left := slices.Contains(r.paused, consumer), maxAge-time.Since(r.at)
		if !paused && (left > 0 || !first) {
			return true
		}
		if left <= 0 {
			if w.ask(ctx, db, r) {
				if ctx.Err() != nil {
					return false
				}
				continue
			}
			left = 2 * maxAge // the delivery that is asking replaces the reading sooner
		}
		select {
		case <-r.replaced:
		case <-time.After(left):
		case <-stopping:
			return false
		case <-ctx.Done():
			return false
		}
	}
}

// ask replaces an outdated reading. It returns false if another delivery is doing that.
func (w *Watch) ask(ctx context.Context, db *sql.DB, outdated *reading) bool {
	w.mu.Lock()
	if w.asking || w.latest.Load() != outdated {
		w.mu.Unlock()
		return false
	}
	w.asking = true
	w.mu.Unlock()

	// Other deliveries wait for this answer, so the end of this one must not cut it off.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), maxAge)
	defer cancel()
	began := time.Now()
	paused, err := postgres.Collect(ctx, db, func(name *string) []any { return []any{name} }, postgres.Statement(pausedSQL, w.schema))

	w.mu.Lock()
	defer w.mu.Unlock()
	w.asking = false
	switch {
	case w.latest.Load() != outdated:
	case err == nil:
		w.replace(paused, began)
	case outdated.at.IsZero() && !refused(err):
		w.replace(nil, time.Time{}) // the next delivery asks again
	default:
		w.replace(outdated.paused, time.Now())
	}
	return true
}

// refused reports whether the table or the privilege to read it is missing. inbox.Subscriber logs that.
func refused(err error) bool { return postgres.Class(err) == "42" }
