package inspection

import (
	"cmp"
	"context"
	_ "embed"
	"math"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/admin/timers"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	//go:embed sql/timer_named.sql
	timerNamedSQL string
	//go:embed sql/timer_step.sql
	timerStepSQL string
)

// maxTimerStep is how many timers one statement reads at most.
const maxTimerStep = 100_000

// FoundTimers is the result of a search of timers.
type FoundTimers struct {
	Timers []timers.Timer // in the order of timers.List
	Next   int64          // where to continue, or 0 if all timers were read
}

// Timers finds timers, whose events the outbox does not have yet. It finds none for a list without a value, or for a later page of events.
// Indexes lead to a timer's key and to its aggregate. For everything else, it reads the timers in steps, from the one that was set last.
// Each step has a short transaction of its own. It ends when it has Limit timers, or after Timeout.
func (q Query) Timers(ctx context.Context) (FoundTimers, error) {
	isLater := q.TimersFrom == 0 && (q.From != "" || q.Below != 0)
	if isLater || q.Discarded || q.Clues == (Clues{}) && q.Text == "" && !q.Filter.hasValue() {
		return FoundTimers{}, nil
	}
	w, deadline := q.walkFrom(place{}), time.Now().Add(q.Timeout)
	named, err := w.namedTimers(ctx)
	if err != nil {
		return FoundTimers{}, err
	}
	var ids []int64
	if q.TimersFrom == 0 {
		ids = append(ids, named...)
	}
	next := cmp.Or(q.TimersFrom, math.MaxInt64)
	if onlyAggregate := q.Clues.Aggregate != "" && q.Clues == (Clues{Aggregate: q.Clues.Aggregate}); onlyAggregate && len(named) < q.Limit {
		next = 0
	}
	for began := next; next > 0 && len(ids) < q.Limit && (next == began || time.Now().Before(deadline)); {
		err := w.sized(ctx, maxTimerStep, func() error {
			room := q.Limit - len(ids)
			step, err := w.readTimers(ctx, nil, next, w.size, named, room)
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
		found.Timers, err = timers.List(ctx, q.DB, q.Schema, timers.Filter{IDs: ids}, len(ids))
	}
	return found, err
}

// namedTimers returns the matches that an index leads to.
func (w *walk) namedTimers(ctx context.Context) ([]int64, error) {
	key := cmp.Or(w.Clues.Key, w.Filter.Metadata[event.PartitionKeyKey])
	if key+w.Clues.Aggregate == "" {
		return nil, nil
	}
	candidates, err := postgres.CollectPlanned(ctx, w.DB, postgres.IndexScans, func(id *int64) []any { return []any{id} },
		w.search().statement(timerNamedSQL), key, w.Clues.Aggregate, max(firstStep, w.Limit))
	if err != nil || len(candidates) == 0 {
		return nil, err
	}
	step, err := w.readTimers(ctx, candidates, 0, 0, nil, w.Limit)
	return step.ids, err
}

type timerStep struct {
	ids pq.Int64Array
	end int64
}

// readTimers runs timer_step.sql.
func (w *walk) readTimers(ctx context.Context, given []int64, below int64, size int, without []int64, limit int) (timerStep, error) {
	c := w.Clues
	args := w.Filter.args(c.Aggregate, c.Key, c.Trace, c.Correlation, c.Cause, c.UUID, c.ID, c.IDStart, w.Text != "",
		pq.Int64Array(given), below, size, append(pq.Int64Array{}, without...), limit)
	rows, err := readPayloads(ctx, w, postgres.IndexScans, func(s *timerStep) []any { return []any{&s.ids, &s.end} }, timerStepSQL, args...)
	if err != nil {
		return timerStep{}, err
	}
	return rows[0], nil
}
