package admin

import (
	"context"
	_ "embed"
	"slices"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/admin/internal/refill"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/reconciliation/sending"
)

//go:embed sql/repair_events.sql
var repairEventsSQL string

// pickedEvent is a row of repair_events.sql. Keep it small, because a repair holds one for each missing event.
type pickedEvent struct {
	ID      string
	Key     *string
	topic   string
	foundAt time.Time
	Shard   int16
	leftOut bool
	sending.Receipt
}

// forOrder returns the fields that refill.Order reads.
func (e *pickedEvent) forOrder() refill.Event {
	return refill.Event{ID: e.ID, Position: e.Position, Partition: e.Partition, Offset: e.Offset, SentAt: e.SentAt, DueAt: e.DueAt, Scheduled: e.Scheduled}
}

// pickEvents returns the events that a repair without a limit would send, in that order. found also counts those that are left out.
func (c *Client) pickEvents(ctx context.Context, db postgres.Querier, request RepairRequest, risky risk) (events []*pickedEvent, found int64, err error) {
	rows, err := postgres.Collect(ctx, db, func(e *pickedEvent) []any {
		return []any{&e.ID, &e.Shard, &e.Position, &e.topic, &e.foundAt, &e.leftOut, &e.Key, &e.Scheduled, &e.DueAt, &e.Partition, &e.Offset, &e.SentAt}
	}, c.query(repairPickSQL+repairEventsSQL), request.arguments(risky.ids)...)
	if err != nil {
		return nil, 0, err
	}
	topics := map[string]string{}
	events = make([]*pickedEvent, len(rows))
	for i := range rows {
		events[i] = &rows[i]
		topics[rows[i].topic] = ""
	}
	orders, err := sending.Load(ctx, db, c.config.Schema, topics)
	if err != nil {
		return nil, 0, err
	}
	arrangeLines(events, orders, partitionLine)
	arrangeLines(events, orders, keyLine) // a key can lie in several partitions if its topic has grown
	found = int64(len(events))
	return slices.DeleteFunc(events, func(e *pickedEvent) bool { return e.leftOut }), found, nil
}

// line names the events of a shard and topic that share a partition, or a key.
type line struct {
	shard     int16
	topic     string
	partition int32
	key       string
}

func partitionLine(e *pickedEvent) line {
	if e.Partition == nil {
		return line{shard: e.Shard, topic: e.topic, partition: -1}
	}
	return line{shard: e.Shard, topic: e.topic, partition: *e.Partition}
}

func keyLine(e *pickedEvent) line {
	if e.Key == nil {
		return line{shard: e.Shard, topic: e.topic}
	}
	return line{shard: e.Shard, topic: e.topic, key: *e.Key}
}

// arrangeLines gives the events of each line the order that a refill gives to a key. They only change places with each other.
func arrangeLines(events []*pickedEvent, orders map[string]sending.Order, lineOf func(*pickedEvent) line) {
	indexes := map[line][]int{}
	for i, e := range events {
		of := lineOf(e)
		indexes[of] = append(indexes[of], i)
	}
	for of, at := range indexes {
		members := make([]*pickedEvent, len(at))
		for n, i := range at {
			members[n] = events[i]
		}
		refill.SortAsOneKey(members, orders[of.topic], (*pickedEvent).forOrder)
		for n, i := range at {
			events[i] = members[n]
		}
	}
}

// pickedColumns returns $7 to $10 of repair_begin.sql.
func pickedColumns(events []*pickedEvent) []any {
	var ids, times pq.StringArray
	var shards, positions pq.Int64Array
	for _, e := range events {
		ids = append(ids, e.ID)
		shards = append(shards, int64(e.Shard))
		positions = append(positions, e.Position)
		times = append(times, e.foundAt.UTC().Format(time.RFC3339Nano))
	}
	return []any{ids, shards, positions, times}
}
