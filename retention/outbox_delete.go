package retention

import (
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"fmt"
	"math"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/retentionrule"
)

// bucket is how many positions can share a row of receipts.
const bucket = 1024

var (
	//go:embed sql/outbox_named.sql
	outboxNamedSQL string
	//go:embed sql/outbox_range.sql
	outboxRangeSQL string
	//go:embed sql/outbox_delete.sql
	outboxDeleteSQL string
	//go:embed sql/outbox_cleaned.sql
	outboxCleanedSQL string
)

// candidates are the events of one batch to delete.
type candidates struct {
	shards    []int16
	positions []int64
	bytes     int64
}

func (c *candidates) add(j judged) {
	c.shards, c.positions, c.bytes = append(c.shards, j.shard), append(c.positions, j.position), c.bytes+j.bytes
}

// deleteEvents calls Referenced, writes the archive, and deletes the events that still qualify.
func (p *pass) deleteEvents(ctx context.Context, c candidates) error {
	if len(c.positions) == 0 {
		return nil
	}
	if p.dry {
		p.result.Deleted["outbox"] += int64(len(c.positions))
		return nil
	}
	shards, positions := pq.Array(c.shards), pq.Array(c.positions)
	if p.readsEvents() {
		if kept, err := p.beforeDelete(ctx, shards, positions); kept || err != nil {
			if kept {
				p.result.keep(retentionrule.KeptReferenced, int64(len(c.positions)))
			}
			return err
		}
	}
	_, _, err := p.deletePage(ctx, outboxNamedSQL, shards, positions, len(c.positions), int64(math.MaxInt64))
	return err
}

// readsEvents reports whether the archive or a hook must see events before they are deleted.
func (p *pass) readsEvents() bool { return p.config.Archive != "" || p.config.Referenced != nil }

// deleteRanges deletes the positions after a place, a range at a time and without a search. It continues while most positions of a
// range have an event that may go, and returns the place that it has reached.
func (p *pass) deleteRanges(ctx context.Context, after place) (place, error) {
	for size := p.span; size >= p.config.BatchSize && after.position < math.MaxInt64-2*int64(size); {
		// Ranges end where buckets of receipts end, so that no row of receipts has to be shortened first.
		end := after.position + int64(size)
		if size > bucket {
			end -= (end + 1) % bucket
		}
		deleted, fits, err := p.deletePage(ctx, outboxRangeSQL, after.position, after.shard, size, p.config.BatchBytes, end)
		switch {
		case err != nil:
			return after, err
		case !fits:
			size /= 2
		case deleted <= (end-after.position)/2:
			return place{math.MaxInt16, end}, nil
		default:
			after = place{math.MaxInt16, end}
		}
	}
	return after, nil
}

// cleaned is what ledger_control and outbox_cleaned say was deleted: events that a run has proven, up to a time.
type cleaned struct {
	run    string
	before time.Time
}

// deletePage judges a page of events and deletes those that qualify, in one transaction. The arguments begin with $4 of
// outbox_delete.sql. It does nothing with a page that does not fit in their limits.
func (p *pass) deletePage(ctx context.Context, page string, arguments ...any) (events int64, fits bool, err error) {
	var seen, receipts, discarded int64
	var stay string
	noted := p.cleaned
	err = p.batch(ctx, func(tx *sql.Tx) error {
		now := cleaned{before: p.belowFloor(*p.cuts.outbox)}
		err := tx.QueryRowContext(ctx, p.rules().Judging(page, outboxDeleteSQL), p.verdictArguments(arguments...)...).
			Scan(&fits, &seen, &events, &receipts, &discarded, &stay, &now.run)
		if err != nil || events == 0 || now == noted {
			return err
		}
		noted = now
		_, err = tx.ExecContext(ctx, p.query(outboxCleanedSQL), now.before)
		return err
	})
	if err != nil {
		return 0, false, fmt.Errorf("outbox: delete: %w", err)
	}
	if !fits {
		return 0, false, nil
	}
	p.cleaned = noted
	p.result.Deleted["outbox"] += events
	p.result.Deleted["outbox_receipt"] += receipts
	p.result.Deleted["outbox_parked"] += discarded
	kept, err := p.result.keepAll(stay)
	if err != nil {
		return events, true, fmt.Errorf("outbox: delete: %w", err)
	}
	p.result.keep(retentionrule.KeptLocked, seen-events-kept)
	return events, true, nil
}

// keepAll counts the rows of a JSON object from reasons to numbers, and returns their sum.
func (r *Result) keepAll(document string) (all int64, err error) {
	var reasons map[string]int64
	err = json.Unmarshal([]byte(document), &reasons)
	for reason, rows := range reasons {
		r.keep(reason, rows)
		all += rows
	}
	return all, err
}
