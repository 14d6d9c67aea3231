package inspection

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"math"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/status/timers"
)

var (
	//go:embed sql/timer_named.sql
	timerNamedSQL string
	//go:embed sql/timer_step.sql
	timerStepSQL string
)

// maxTimerStep is how many timers one statement reads at most.
const maxTimerStep = 100_000

// Timers finds timers, whose events the outbox does not have yet. Indexes lead to a timer's key and to its aggregate. For everything
// else, it reads the timers in steps, from the one that was set last. Each step has a short transaction of its own.
type Timers struct {
	DB     *sql.DB
	Schema string

	// A timer needs one of these that is not empty.
	Clues            Clues
	EventID, IDStart string

	// It also needs all of these.
	Text   string // in its payload
	Filter Filter

	Limit   int
	From    int64         // the Next of an earlier search, or 0 to begin
	Timeout time.Duration // no further step begins after it
}

// FoundTimers is the result of a search of timers.
type FoundTimers struct {
	Timers []timers.Timer // in the order of timers.List
	Next   int64          // where to continue, or 0 if all timers were read
}

// Find ends when it has Limit timers, or after Timeout.
func (t Timers) Find(ctx context.Context) (FoundTimers, error) {
	w, deadline := Payloads{DB: t.DB, Schema: t.Schema, Text: t.Text}.walkFrom(place{}), time.Now().Add(t.Timeout)
	named, err := t.named(ctx, w)
	if err != nil {
		return FoundTimers{}, err
	}
	var ids []int64
	if t.From == 0 {
		ids = append(ids, named...)
	}
	next := cmp.Or(t.From, math.MaxInt64)
	if onlyAggregate := t.Clues.Aggregate != "" && t.Clues == (Clues{Aggregate: t.Clues.Aggregate}) && t.EventID+t.IDStart == ""; onlyAggregate && len(named) < t.Limit {
		next = 0
	}
	for began := next; next > 0 && len(ids) < t.Limit && (next == began || time.Now().Before(deadline)); {
		err := w.sized(ctx, maxTimerStep, func() error {
			room := t.Limit - len(ids)
			step, err := t.read(ctx, w, nil, next, w.size, named, room)
			if err != nil {
				return err
			}
			if ids, next = append(ids, step.ids...), step.end; len(step.ids) == room {
				next = step.ids[room-1]
			}
			return nil
		})
		if err != nil {
			return FoundTimers{}, err
		}
	}
	found := FoundTimers{Next: next}
	if len(ids) > 0 {
		found.Timers, err = timers.List(ctx, t.DB, t.Schema, timers.Filter{IDs: ids}, len(ids))
	}
	return found, err
}

// named returns the matches that an index leads to.
func (t Timers) named(ctx context.Context, w *walk) ([]int64, error) {
	key := cmp.Or(t.Clues.Key, t.Filter.Metadata[event.PartitionKeyKey])
	if key+t.Clues.Aggregate == "" {
		return nil, nil
	}
	candidates, err := postgres.CollectPlanned(ctx, t.DB, postgres.IndexScans, func(id *int64) []any { return []any{id} },
		w.search().statement(timerNamedSQL), key, t.Clues.Aggregate, max(firstStep, t.Limit))
	if err != nil || len(candidates) == 0 {
		return nil, err
	}
	step, err := t.read(ctx, w, candidates, 0, 0, nil, t.Limit)
	return step.ids, err
}

type timerStep struct {
	ids pq.Int64Array
	end int64
}

// read runs timer_step.sql.
func (t Timers) read(ctx context.Context, w *walk, given []int64, below int64, size int, without []int64, limit int) (timerStep, error) {
	c := t.Clues
	args := t.Filter.Args(c.Aggregate, c.Key, c.Trace, c.Correlation, c.Cause, c.UUID, t.EventID, t.IDStart, t.Text != "",
		pq.Int64Array(given), below, size, append(pq.Int64Array{}, without...), limit)
	rows, err := readPayloads(ctx, w, postgres.IndexScans, func(s *timerStep) []any { return []any{&s.ids, &s.end} }, timerStepSQL, args...)
	if err != nil {
		return timerStep{}, err
	}
	return rows[0], nil
}
