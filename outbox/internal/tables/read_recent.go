package tables

import (
	"context"
	_ "embed"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/outbox/internal/engine"
)

//go:embed sql/read_recent.sql
var readRecentSQL string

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
	args := []any{p.Lanes[0].Read.Snapshot, pq.Array(lanes), pq.Array(positions), p.MaxBytes / rangeLimit, rangeLimit}
	return func(ctx context.Context) (engine.ReadResult, error) {
		a, err := r.ask(ctx, r.recent, args, 0)
		if err != nil {
			return engine.ReadResult{}, err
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
		a.Claims = claims
		for _, i := range a.Items {
			if i.Late {
				a.Late++
			}
		}
		return r.complete(ctx, a.ReadResult, p.MaxBytes)
	}
}
