package retention

import (
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/postgres"
)

var (
	//go:embed sql/outbox_verdict.sql
	outboxVerdictSQL string
	//go:embed sql/outbox_next.sql
	outboxNextSQL string
	//go:embed sql/outbox_look.sql
	outboxLookSQL string
	//go:embed sql/outbox_delete.sql
	outboxDeleteSQL string
	//go:embed sql/outbox_records.sql
	outboxRecordsSQL string
	//go:embed sql/outbox_cleaned.sql
	outboxCleanedSQL string
)

// namedEvents is the page of outbox_verdict.sql for deleting. The page for searching is outbox_next.sql.
const namedEvents = `select k.shard, k.position from unnest($4::smallint[], $5::bigint[]) k(shard, position)`

// youngRun is how many too young events in a row end the search. Positions follow age, except among events written at about the
// same time. Old events restored from another database may come later, and wait until the events before them are old.
const youngRun = 1000

// judged is an event with the reason to keep it. An empty verdict allows deleting it.
type judged struct {
	shard    int16
	position int64
	bytes    int64
	verdict  string
	young    bool // by when it was written
}

// candidates are the events of one batch to delete.
type candidates struct {
	shards    []int16
	positions []int64
	bytes     int64
}

func (c *candidates) add(j judged) {
	c.shards, c.positions, c.bytes = append(c.shards, j.shard), append(c.positions, j.position), c.bytes+j.bytes
}

func (p *pass) judging(page, statement string) string {
	return p.query(strings.Replace(outboxVerdictSQL, "{{page}}", page, 1) + statement)
}

// cleanOutbox searches the events without locks, oldest first. Each batch checks its events again when it deletes them.
func (p *pass) cleanOutbox(ctx context.Context) error {
	for _, table := range []string{"outbox", "outbox_receipt", "outbox_parked"} {
		p.result.Deleted[table] += 0 // the result also lists a count of zero
	}
	if p.cuts.outbox == nil {
		return nil
	}
	parked := any(p.cuts.parked)
	if p.cuts.parked == nil {
		parked = "-infinity"
	}
	var next candidates
	var last judged
	run, among := 0, p.config.BatchSize
	for {
		if err := p.step(ctx); err != nil {
			return err
		}
		var page []judged
		err := p.timed(func() error {
			return p.uncompiled(ctx, func(db postgres.Executor) (err error) {
				page, err = postgres.Collect(ctx, db, func(j *judged) []any { return []any{&j.shard, &j.position, &j.bytes, &j.verdict, &j.young} },
					p.judging(outboxNextSQL, outboxLookSQL), *p.cuts.outbox, parked, p.cuts.copies(), last.position, last.shard, p.config.BatchSize, among)
				return err
			})
		})
		if err != nil {
			return fmt.Errorf("outbox: look: %w", err)
		}
		for _, j := range page {
			last = j
			if run++; !j.young {
				run = 0
			}
			if j.verdict != "" {
				p.result.keep(j.verdict, 1)
				continue
			}
			if len(next.positions) >= p.config.BatchSize || next.bytes > 0 && next.bytes+j.bytes > p.config.BatchBytes {
				if err := p.deleteEvents(ctx, next, parked); err != nil {
					return err
				}
				next = candidates{}
			}
			next.add(j)
		}
		if len(page) == 0 || run >= youngRun {
			return p.deleteEvents(ctx, next, parked)
		}
		switch { // widen the range where events are sparse, because a short page costs as much as a full one
		case len(page) == p.config.BatchSize:
			among = max(among/2, p.config.BatchSize)
		case len(page) <= p.config.BatchSize/2:
			among = min(2*among, 1000*p.config.BatchSize)
		}
	}
}

// deleteEvents calls Referenced, writes the archive, and deletes the events that still qualify.
func (p *pass) deleteEvents(ctx context.Context, c candidates, parked any) error {
	if len(c.positions) == 0 {
		return nil
	}
	if p.dry {
		p.result.Deleted["outbox"] += int64(len(c.positions))
		return nil
	}
	shards, positions := pq.Array(c.shards), pq.Array(c.positions)
	if p.config.Archive != "" || p.config.Referenced != nil {
		if kept, err := p.beforeDelete(ctx, shards, positions); kept || err != nil {
			if kept {
				p.result.keep(KeptReferenced, int64(len(c.positions)))
			}
			return err
		}
	}
	var events, receipts, discarded int64
	var stay string
	err := p.batch(ctx, func(tx *sql.Tx) error {
		err := tx.QueryRowContext(ctx, p.judging(namedEvents, outboxDeleteSQL), *p.cuts.outbox, parked, p.cuts.copies(), shards, positions).
			Scan(&events, &receipts, &discarded, &stay)
		if err != nil || events == 0 {
			return err
		}
		_, err = tx.ExecContext(ctx, p.query(outboxCleanedSQL), *p.cuts.outbox)
		return err
	})
	if err != nil {
		return fmt.Errorf("outbox: delete: %w", err)
	}
	p.result.Deleted["outbox"] += events
	p.result.Deleted["outbox_receipt"] += receipts
	p.result.Deleted["outbox_parked"] += discarded
	reasons, others := map[string]int64{}, int64(len(c.positions))-events
	if err := json.Unmarshal([]byte(stay), &reasons); err != nil {
		return fmt.Errorf("outbox: delete: %w", err)
	}
	for reason, rows := range reasons {
		p.result.keep(reason, rows)
		others -= rows
	}
	p.result.keep(KeptLocked, others)
	return nil
}

// beforeDelete calls Referenced, writes the archive, and reports whether the events must stay. Archiving an event that stays is
// harmless, because Restore skips it.
func (p *pass) beforeDelete(ctx context.Context, shards, positions any) (stay bool, err error) {
	type record struct {
		position int64
		line     []byte
	}
	records, err := postgres.Collect(ctx, p.db, func(r *record) []any { return []any{&r.position, &r.line} },
		p.query(outboxRecordsSQL), shards, positions)
	if postgres.State(err) == postgres.ProgramLimitExceeded { // more than 128 MiB of payload, which the broker did not take, either
		p.logger.Error("Old events stay: one is too large for the archive", err, watermill.LogFields{"shards": shards, "positions": positions})
		return true, nil
	}
	if err != nil {
		return false, fmt.Errorf("outbox: read: %w", err)
	}
	events, lines := make([]Event, 0, len(records)), make([][]byte, 0, len(records))
	for _, r := range records {
		e, err := decodeEvent(r.line)
		if err != nil {
			return false, fmt.Errorf("outbox: read: %w", err)
		}
		events, lines = append(events, e), append(lines, r.line)
	}
	if p.config.Referenced != nil {
		if err := p.config.Referenced(ctx, events); err != nil {
			if ctx.Err() != nil {
				return false, ctx.Err()
			}
			p.logger.Error("Old events stay: the Referenced hook failed", err, watermill.LogFields{"events": len(events)})
			return true, nil
		}
	}
	if p.config.Archive == "" || len(events) == 0 {
		return false, nil
	}
	name, err := p.archive(ctx, events, lines)
	if err != nil {
		return false, fmt.Errorf("archive: %w", err)
	}
	p.result.Files = append(p.result.Files, name)
	return false, nil
}
