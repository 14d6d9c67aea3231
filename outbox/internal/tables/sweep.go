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
	"github.com/millrace-go/millrace/internal/format/stored"
	"github.com/millrace-go/millrace/outbox/internal/engine"
)

var (
	//go:embed sql/sweep.sql
	sweepSQL string
	//go:embed sql/sweep_lowest.sql
	sweepLowestSQL string
)

const (
	sweepWindow = 100_000                // positions of one statement
	sweepBudget = 500 * time.Millisecond // a sweep begins no further window of the past after this time
	fullSweeps  = 60                     // sweep intervals after which everything is due to be checked again
)

// Sweeper searches below the settled frontiers for events that reads have missed. Each sweep checks the newest positions first, at
// most one window. It then continues a pass over the past, from the lowest position upwards.
//
// After a claim, and after fullSweeps intervals, it checks the newest window again. The next pass begins once the last has ended.
type Sweeper struct {
	db            *sql.DB
	query, lowest string
	full          time.Duration

	recent      int64  // the newest positions are checked up to here
	past, until int64  // how far the pass has come, and where it ends
	found       *int64 // recent or past, whichever has found events last
	passDue     bool
	dueAt       time.Time // when everything is due again
}

// NewSweeper returns a Sweeper that expects one sweep in each interval.
func NewSweeper(db *sql.DB, schema string, interval time.Duration) *Sweeper {
	return &Sweeper{db: db, query: loadSQL(sweepSQL, schema), lowest: loadSQL(sweepLowestSQL, schema), full: fullSweeps * interval}
}

// Sweep returns unsettled events below the frontiers given, from the first window that has any. It is not for concurrent use.
func (s *Sweeper) Sweep(ctx context.Context, of []engine.LaneFrontier, full bool, limit engine.Room) (items []*engine.Item, err error) {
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
	// check searches from a cursor on, and moves the cursor.
	check := func(cursor *int64, to int64) {
		items, err = s.window(ctx, pq.Array(shards), pq.Array(snapshots), pq.Array(positions), *cursor, to, limit.Rows, limit.Bytes, pq.Array(topics), pq.Array(excluded))
		if err == nil {
			*cursor, s.found = to, cursor
		}
	}
	s.plan(highest, full)
	if s.recent < highest {
		check(&s.recent, highest)
	}
	for start := time.Now(); err == nil && len(items) == 0 && s.past < s.until && time.Since(start) < sweepBudget; {
		if s.until-s.past > sweepWindow { // a gap may span many windows
			var lowest sql.NullInt64
			if err := postgres.QueryRow(ctx, s.db, s.lowest, pq.Array(shards), s.past).Scan(&lowest); err != nil {
				return nil, fmt.Errorf("sweep: %w", err)
			}
			s.past = min(cmp.Or(lowest.Int64, s.until), s.until) - 1
		}
		check(&s.past, min(s.past+sweepWindow, s.until))
	}
	return items, err
}

// plan divides the positions up to highest between the newest window and the pass.
func (s *Sweeper) plan(highest int64, full bool) {
	newest := max(highest-sweepWindow, 0)
	if now := time.Now(); full || now.After(s.dueAt) {
		s.recent, s.passDue, s.dueAt = newest, true, now.Add(s.full)
	}
	ended := s.past >= s.until
	switch {
	case ended && s.passDue:
		s.past, s.until, s.passDue = 0, newest, false
	case ended && s.recent < newest: // more than a window was written since the last sweep
		s.past, s.until = s.recent, newest
	case s.recent < newest:
		s.until = newest
	}
	s.recent = max(s.recent, newest)
}

// Again makes the next sweep check from these events on again, because their window may have more.
func (s *Sweeper) Again(items []*engine.Item) { *s.found = items[0].Position - 1 }

func (s *Sweeper) window(ctx context.Context, args ...any) (items []*engine.Item, err error) {
	err = rareRead.Run(ctx, s.db, func(tx *sql.Tx) error {
		return postgres.Each(ctx, tx, s.query, args, func(scan postgres.Scan) error {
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
	})
	if err != nil {
		return nil, fmt.Errorf("sweep: %w", err)
	}
	return items, nil
}
