package tables

import (
	"context"
	"database/sql"
	_ "embed"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/outbox/internal/engine"
)

//go:embed sql/read_recent.sql
var readRecentSQL string

const (
	callRecentSQL = `select * from {{schema}}.read_recent($1::text, $2::int[], $3::bigint[], $4::bigint, $5::int)`

	// functionBytes limits an event in the result of the function read_recent, so that rangeLimit events fit into its work_mem.
	functionBytes = 64 << 10

	// functionPause is how long that function is not called after it was missing or forbidden, because the server logs each try.
	functionPause = time.Minute
)

// recentFunction is readRecentSQL as a function of the database, which keeps its plan on a pool that prepares nothing.
type recentFunction struct {
	call     string
	prepared atomic.Pointer[bool] // the pool prepares the plain statement; nil until the first read on the pool
	refused  atomic.Pointer[time.Time]
}

// PlanRecent is Plan for a relay that has caught up. The read looks only at the transactions that have committed since the last
// one. If they have written too many events, or if the plan is not CaughtUp, it is the read of Plan.
//
// It cannot see a row that was inserted with the transaction id of another cluster, so use Plan from time to time. Once a later
// event has moved the frontier past such a row, only the sweep finds it.
func (r Reader) PlanRecent(p engine.ReadPlan) func(ctx context.Context) (engine.ReadResult, error) {
	thorough := r.Plan(p)
	if !p.CaughtUp || p.MaxLate < rangeLimit {
		return thorough
	}
	n := p.Lanes[len(p.Lanes)-1].Shard.Token.Shard + 1 // they are sorted by shard
	lanes, positions := make([]int64, n), make([]int64, n)
	for k, l := range p.Lanes {
		lanes[l.Shard.Token.Shard], positions[l.Shard.Token.Shard] = int64(k+1), l.Read.Position
	}
	snapshot := p.Lanes[0].Read.Snapshot
	args := func(eventBytes int64) []any {
		return []any{snapshot, pq.Array(lanes), pq.Array(positions), eventBytes, rangeLimit}
	}
	return func(ctx context.Context) (engine.ReadResult, error) {
		a, ok := r.askQuick(ctx, snapshot, lanes, positions, p.MaxBytes/rangeLimit)
		if !ok {
			var err error
			if a, err = r.askRecent(ctx, args, p.MaxBytes/rangeLimit); err != nil {
				return engine.ReadResult{}, err
			}
		}
		if len(a.Items)+a.passed >= rangeLimit {
			return thorough(ctx)
		}
		claims := make([]int64, len(p.Lanes))
		for k, shard := range a.shards {
			if int(shard) < len(lanes) && lanes[shard] > 0 {
				claims[lanes[shard]-1] = a.Claims[k]
			}
		}
		a.Claims, a.Whole = claims, true
		for _, i := range a.Items {
			if i.Late {
				a.Late++
			}
		}
		return r.complete(ctx, a, p.MaxBytes)
	}
}

// askRecent sends the plain statement wherever it is prepared, because that is cheaper than the function. It also does so if the database
// lacks the function, or the role the privilege to call it.
func (r Reader) askRecent(ctx context.Context, args func(eventBytes int64) []any, eventBytes int64) (answer, error) {
	if a, ok := r.askDirect(ctx, r.recent, args(eventBytes), 0); ok {
		return a, nil
	}
	wanted, err := r.function.wanted(ctx, r.db)
	if err != nil {
		return answer{}, fmt.Errorf("read: %w", err)
	}
	if wanted {
		a, err := r.askPool(ctx, r.function.call, args(min(eventBytes, functionBytes)), 0)
		if state := postgres.State(err); state != postgres.UndefinedFunction && state != postgres.InsufficientPrivilege {
			return a, err
		}
		r.function.refused.Store(new(time.Now()))
	}
	return r.askPool(ctx, r.recent, args(eventBytes), 0)
}

// wanted reports whether a read on the pool should call the function.
func (f *recentFunction) wanted(ctx context.Context, db *sql.DB) (bool, error) {
	if f.prepared.Load() == nil {
		prepared, err := postgres.KeepsStatements(ctx, db)
		if err != nil {
			return false, err
		}
		f.prepared.Store(&prepared)
	}
	refused := f.refused.Load()
	return !*f.prepared.Load() && (refused == nil || time.Since(*refused) > functionPause), nil
}
