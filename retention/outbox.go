package retention

import (
	"context"
	_ "embed"
	"fmt"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/guard"
	"github.com/millrace-go/millrace/internal/retentionrule"
)

var (
	//go:embed sql/outbox_next.sql
	outboxNextSQL string
	//go:embed sql/outbox_records.sql
	outboxRecordsSQL string
)

// outboxLookSQL continues outbox_verdict.sql. An event with an empty verdict may go. $1 events written before and $2 discarded before;
// $3 events with a duplicate sent since this time stay; $4 to $7 are in outbox_next.sql.
const outboxLookSQL = `select shard, position, bytes, verdict, young from judged order by position, shard`

// youngRun is how many too young events in a row end the search. Positions follow age, except among events written at about the
// same time. Old events restored from another database may come later, and wait until the events before them are old.
const youngRun = 1000

// place is a place in the order of a pass: by position, and then by shard.
type place struct {
	shard    int16
	position int64
}

// judged is an event with the reason to keep it. An empty verdict allows deleting it.
type judged struct {
	place

	bytes   int64
	verdict string
	young   bool // by when it was written
}

// cleanOutbox searches the events without locks, oldest first. Each batch checks its events again when it deletes them. Where most
// events may go, it deletes whole ranges instead, which checks each event only once.
func (p *pass) cleanOutbox(ctx context.Context) error {
	for _, table := range []string{"outbox", "outbox_receipt", "outbox_parked"} {
		p.result.Deleted[table] += 0 // the result also lists a count of zero
	}
	if p.cuts.outbox == nil {
		return nil
	}
	var next candidates
	var last place
	run, among := 0, p.config.BatchSize
	for {
		page, err := p.look(ctx, last, among)
		if err != nil {
			return err
		}
		going := 0
		for _, j := range page {
			last = j.place
			if j.young {
				run++
			} else {
				run = 0
			}
			if j.verdict == "" && (p.planned != nil || p.only != nil) {
				name := fmt.Sprint(j.shard, j.position)
				if p.planned.add(name, name); !p.only.allows(name) {
					j.verdict = retentionrule.KeptUnconfirmed
				}
			}
			if j.verdict != "" {
				p.result.keep(j.verdict, 1)
				continue
			}
			if len(next.positions) >= p.config.BatchSize || next.bytes > 0 && next.bytes+j.bytes > p.config.BatchBytes {
				if err := p.deleteEvents(ctx, next); err != nil {
					return err
				}
				next = candidates{}
			}
			next.add(j)
			going++
		}
		if len(page) == 0 || run >= youngRun {
			return p.deleteEvents(ctx, next)
		}
		if among == p.config.BatchSize && going > among/2 && !p.dry && p.only == nil && !p.readsEvents() {
			if err := p.deleteEvents(ctx, next); err != nil {
				return err
			}
			if last, err = p.deleteRanges(ctx, last); err != nil {
				return err
			}
			next, run = candidates{}, 0
		}
		switch { // widen the range where events are sparse, because a short page costs as much as a full one
		case len(page) == p.config.BatchSize:
			among = max(min(among/2, int(page[len(page)-1].position-page[0].position)), p.config.BatchSize)
		case len(page) <= p.config.BatchSize/2:
			among = min(2*among, 1000*p.config.BatchSize)
		}
	}
}

// look judges the next page of events, which lie among some positions.
func (p *pass) look(ctx context.Context, after place, among int) (page []judged, err error) {
	err = p.search(ctx, func(db postgres.Executor) (err error) {
		page, err = postgres.Collect(ctx, db, func(j *judged) []any { return []any{&j.shard, &j.position, &j.bytes, &j.verdict, &j.young} },
			p.rules().Judging(outboxNextSQL, outboxLookSQL), p.verdictArguments(after.position, after.shard, p.config.BatchSize, among)...)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("outbox: look: %w", err)
	}
	return page, nil
}

// verdictArguments returns $1 to $3 of outbox_verdict.sql, followed by more.
func (p *pass) verdictArguments(more ...any) []any {
	parked := any(p.cuts.parked)
	if p.cuts.parked == nil {
		parked = "-infinity"
	}
	return append([]any{p.belowFloor(*p.cuts.outbox), parked, p.cuts.resent}, more...)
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
		if err := guard.Call(p.logger, "Referenced", func() error { return p.config.Referenced(ctx, events) }); err != nil {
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
