package admin

import (
	"context"
	_ "embed"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/base/kind"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/prose"
	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/internal/reconciliation/sending"
)

//go:embed sql/repair_passed.sql
var repairPassedSQL string

// ErrPassed means that a repair has left out events because their topic has a newer event of their key. The repair has sent the others.
var ErrPassed = kind.Partly.New("a newer event of their key has passed them, so they could bring back an old state")

// recheckPause spaces the searches for passed events. After each search, a repair sends for this many times the search's duration.
const recheckPause = 10

// passing knows which events of a repair are passed.
type passing struct {
	by      map[string]string // for each passed event, the id of the newer one
	recheck time.Time
}

// findPassed compares the events with the newest ones of their keys. An event without a key has no order, so nothing passes it.
func (c *Client) findPassed(ctx context.Context, request RepairRequest, events []*pickedEvent) (passing, error) {
	if request.Override {
		return passing{}, nil
	}
	began, found := time.Now(), passing{by: map[string]string{}}
	shards, topics := map[line][]*pickedEvent{}, map[string]string{}
	for _, e := range events {
		if of := (line{shard: e.Shard, topic: e.topic}); e.Key != nil {
			shards[of], topics[e.topic] = append(shards[of], e), ""
		}
	}
	orders, err := sending.Load(ctx, c.db, c.config.Schema, topics)
	if err != nil {
		return found, err
	}
	for of, members := range shards {
		newest, err := c.newestOfKeys(ctx, request.RunID, members)
		if err != nil {
			return found, fmt.Errorf("find newer events of topic %s: %w", of.topic, err)
		}
		for _, e := range members {
			for _, other := range newest[*e.Key] {
				if other.passes(e, orders[of.topic]) {
					found.by[e.ID] = other.ID
				}
			}
		}
	}
	found.recheck = time.Now().Add(recheckPause * time.Since(began))
	return found, nil
}

// newestOfKeys returns the rows of repair_passed.sql by key. The events must have keys, and share their shard and topic.
func (c *Client) newestOfKeys(ctx context.Context, runID string, events []*pickedEvent) (map[string][]pickedEvent, error) {
	newest, first := map[string][]pickedEvent{}, events[0].Position
	for _, e := range events {
		newest[*e.Key], first = nil, min(first, e.Position)
	}
	rows, err := postgres.CollectPlanned(ctx, c.db, postgres.Uncompiled, func(e *pickedEvent) []any {
		return []any{&e.ID, &e.Position, &e.Key, &e.Scheduled, &e.DueAt, &e.Partition, &e.Offset, &e.SentAt}
	}, c.query(repairPassedSQL), runID, events[0].topic, events[0].Shard, first, pq.Array(slices.Collect(maps.Keys(newest))))
	for _, row := range rows {
		newest[*row.Key] = append(newest[*row.Key], row)
	}
	return newest, err
}

// passes reports whether e was written after another event of its key, and also takes effect after it. Only the order of sending shows
// the place of a scheduled event.
func (e *pickedEvent) passes(other *pickedEvent, sent sending.Order) bool {
	return e.Position > other.Position && (!e.Scheduled && !other.Scheduled || sent.Compare(e.Receipt, other.Receipt) > 0)
}

func (p passing) has(e *pickedEvent) bool { return p.by[e.ID] != "" }

// addPassed counts and lists an event that is not sent because the event with the id newer has passed it.
func (r *RepairReport) addPassed(e RepairEvent, newer string) RepairEvent {
	e.Result, e.Detail = reconciliation.ResendSkipped, "passed by "+newer
	if r.Passed++; len(r.PassedEvents) < reconciliation.MaxPage {
		r.PassedEvents = append(r.PassedEvents, e)
	}
	return e
}

// passedBy returns the id of the event that has passed e, or "". A relay may send one while the repair runs.
func (r *repairRun) passedBy(ctx context.Context, e RepairEvent) (newer string, err error) {
	if time.Now().After(r.passed.recheck) {
		r.passed, err = r.findPassed(ctx, r.request, r.events[e.N-1:])
	}
	return r.passed.by[e.EventID], err
}

// passedError returns ErrPassed if the repair has left out such events.
func (r RepairReport) passedError() error {
	if r.Passed == 0 {
		return nil
	}
	return fmt.Errorf("the repair has left out %s: %w. If your handlers add up amounts or compare versions, they need these events: repair again with "+
		"--override (RepairRequest.Override). Otherwise explain their findings", prose.Count(r.Passed, "event"), ErrPassed)
}
