package tables

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"fmt"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/outbox/internal/engine"
	"github.com/millrace-go/millrace/outbox/internal/stored"
)

var (
	//go:embed sql/sweep.sql
	sweepSQL string
	//go:embed sql/sweep_lowest.sql
	sweepLowestSQL string
)

const (
	sweepWindow = 100_000                // positions of one statement
	sweepBudget = 500 * time.Millisecond // time for one sweep; the next continues from there
	fullSweeps  = 60                     // sweep intervals between two starts at the lowest position
)

// Sweeper searches below the settled frontiers for events that reads have missed. Each sweep continues where the last one ended.
// After a claim, and after fullSweeps intervals, it starts at the lowest position again.
type Sweeper struct {
	db            *sql.DB
	query, lowest string
	full          time.Duration
	position      int64 // swept up to here; -1 = begin
	begun         time.Time
}

// NewSweeper returns a Sweeper that expects one sweep in each interval.
func NewSweeper(db *sql.DB, schema string, interval time.Duration) *Sweeper {
	return &Sweeper{
		db: db, query: loadSQL(sweepSQL, schema), lowest: loadSQL(sweepLowestSQL, schema), full: fullSweeps * interval, position: -1,
	}
}

// Sweep returns unsettled events below the frontiers given, from the first window that has any. It is not for concurrent use.
func (s *Sweeper) Sweep(ctx context.Context, of []engine.LaneFrontier, full bool, limit engine.Room) ([]*engine.Item, error) {
	var shards, positions []int64
	var snapshots, topics, excluded []string
	var highest int64
	for _, t := range of {
		shards = append(shards, int64(t.Shard))
		positions = append(positions, t.Position)
		snapshots = append(snapshots, t.Snapshot)
		topics, excluded = append(topics, t.Topic), append(excluded, t.Excluded)
		highest = max(highest, t.Position)
	}
	start := time.Now()
	if full || start.Sub(s.begun) > s.full {
		s.position, s.begun = -1, start
	}
	for s.position < highest && time.Since(start) < sweepBudget {
		if highest-s.position > sweepWindow { // a gap may span many windows
			var lowest sql.NullInt64
			if err := postgres.QueryRow(ctx, s.db, s.lowest, pq.Array(shards), s.position).Scan(&lowest); err != nil {
				return nil, fmt.Errorf("sweep: %w", err)
			}
			s.position = min(cmp.Or(lowest.Int64, highest), highest) - 1
		}
		to := min(s.position+sweepWindow, highest)
		items, err := s.window(ctx, pq.Array(shards), pq.Array(snapshots), pq.Array(positions), s.position, to, limit.Rows, limit.Bytes, pq.Array(topics), pq.Array(excluded))
		if err != nil {
			return nil, err
		}
		s.position = to
		if len(items) > 0 {
			return items, nil
		}
	}
	return nil, nil
}

// Again makes the next sweep start at these events, because their window may have more.
func (s *Sweeper) Again(items []*engine.Item) { s.position = items[0].Position - 1 }

func (s *Sweeper) window(ctx context.Context, args ...any) (items []*engine.Item, err error) {
	err = postgres.Each(ctx, s.db, s.query, args, func(scan postgres.Scan) error {
		var raw sql.RawBytes
		if err := scan(&raw); err != nil {
			return err
		}
		row, err := stored.ReadWire(raw)
		if err != nil {
			return err
		}
		delay := row.Num()
		i := itemOf(&row)
		i.Delay = delay
		items = append(items, i)
		return row.End()
	})
	if err != nil {
		return nil, fmt.Errorf("sweep: %w", err)
	}
	return items, nil
}
