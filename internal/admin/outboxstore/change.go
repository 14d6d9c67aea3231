package outboxstore

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/confirmation"
	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/operator_change.sql
var outboxChangeSQL string

// outboxLockSQL locks parked events until the end of the transaction, in the order in which every change locks them.
const outboxLockSQL = `select from {{schema}}.outbox_parked where event_id = any($1::text[]) order by entry for update`

// Change changes the selected events in one transaction, together with their audit rows. Package admin has the rules and checks the
// request. The transaction lies below it, because an erasure discards events too, and must not need a Kafka client.
type Change struct {
	Action   string   // for the audit
	EventIDs []string // nil = those of Filter
	Filter   admintype.ParkedFilter
	Rule     func(*Target) error // sets the event's After, or says why it cannot change
}

type changing struct {
	Reader
	Change
}

// Target is a parked event before and after a change.
type Target struct {
	event         Event
	Before, After admintype.ParkedEvent
	differences   []admintype.Difference
	DueNow        bool
	pending       bool // it has no parked row, so only its relay can change it
}

// Run changes all events of only or none, and without only those that are selected. A dry run locks and writes nothing.
func (c Change) Run(ctx context.Context, r Reader, only []inbox.Ref, by inbox.By, dryRun bool) (changes []admintype.OutboxChange, err error) {
	p := changing{r, c}
	if only != nil {
		p.EventIDs = nil
		for _, ref := range only {
			p.EventIDs = append(p.EventIDs, ref.EventID)
		}
	}
	ids, filter, err := p.selected(ctx)
	if err != nil {
		return nil, err
	}
	var targets []Target
	if dryRun {
		if targets, changes, err = p.decide(ctx, p.db, ids, filter); len(pendingIDs(targets)) > 0 {
			err = outboxdb.RequireRelays(ctx, p.db, p.schema, "a pending event cannot be discarded")
		}
		return changes, err
	}
	err = outboxdb.RunAndCommit(ctx, p.db, sql.LevelReadCommitted, false, func(ctx context.Context, tx *sql.Tx) (err error) {
		if _, err := tx.ExecContext(ctx, p.sql(outboxLockSQL), pq.Array(ids)); err != nil {
			return outboxdb.Explain(err)
		}
		targets, changes, err = p.decide(ctx, tx, ids, filter) // only after locking: the previous holder may have changed the events
		switch {
		case err != nil:
			return err
		case len(targets) < len(only):
			return fmt.Errorf("%w: %d would change, not %d", confirmation.ErrChanged, len(targets), len(only))
		case len(targets) == 0:
			return nil
		}
		return p.write(ctx, tx, targets, by)
	})
	if err == nil {
		p.awaitDiscards(ctx, changes, pendingIDs(targets))
	}
	return changes, err
}

// selected returns the ids of the events, without locking them, and the filter that they must still match under the lock.
func (p changing) selected(ctx context.Context) ([]string, admintype.ParkedFilter, error) {
	if p.EventIDs != nil {
		storable := slices.DeleteFunc(slices.Clone(p.EventIDs), func(id string) bool { return !postgres.IsText(id) })
		slices.Sort(storable)
		return slices.Compact(storable), admintype.ParkedFilter{Limit: admintype.MaxParked}, nil
	}
	filter := p.Filter
	filter.Limit = cmp.Or(filter.Limit, admintype.MaxParked+1)
	parked, err := p.Parked(ctx, p.db, nil, filter)
	if err == nil && len(parked) > admintype.MaxParked {
		err = fmt.Errorf("more than %d events match: narrow it down, or set a limit", admintype.MaxParked)
	}
	ids := make([]string, len(parked))
	for n := range parked {
		ids[n] = parked[n].EventID
	}
	return ids, filter, err
}

// decide reads the events and applies the rule to each. It returns the events to change, and a report on all.
func (p changing) decide(
	ctx context.Context, db postgres.Querier, ids []string, filter admintype.ParkedFilter,
) (targets []Target, changes []admintype.OutboxChange, err error) {
	parked, err := p.Parked(ctx, db, ids, filter)
	if err != nil {
		return nil, nil, err
	}
	events, err := p.Events(ctx, db, ids, false)
	if err != nil {
		return nil, nil, err
	}
	rows := len(parked)
	withPending := p.Action == ActionDiscard && p.EventIDs != nil
	if withPending {
		parked = append(parked, withoutRow(parked, events)...)
	}
	for n, e := range parked {
		t := Target{event: events[e.EventID], Before: e, After: e, pending: n >= rows}
		t.After.MetadataOverride = maps.Clone(e.MetadataOverride)
		delete(events, e.EventID)
		change := admintype.OutboxChange{EventID: e.EventID, State: e.State}
		if change.Err = p.Rule(&t); change.Err == nil {
			if err := t.compare(); err != nil {
				return nil, nil, err
			}
			change.State, change.Differences, targets = t.After.State, t.differences, append(targets, t)
		}
		changes = append(changes, change)
	}
	for id, e := range events { // those that are not parked
		change := admintype.OutboxChange{EventID: id, State: e.State(), Err: fmt.Errorf("%w: it is %s", ErrNotParked, e.State())}
		if withPending {
			change.Err = errDiscardTooLate
		}
		changes = append(changes, change)
	}
	if p.EventIDs != nil {
		changes = inNamedOrder(p.EventIDs, changes)
	}
	return targets, changes, nil
}

// withoutRow describes the events that are neither parked nor sent.
func withoutRow(parked []admintype.ParkedEvent, events map[string]Event) (list []admintype.ParkedEvent) {
	others := maps.Clone(events)
	for _, p := range parked {
		delete(others, p.EventID)
	}
	for id, e := range others {
		if e.Receipt == nil {
			list = append(list, admintype.ParkedEvent{EventID: id, Topic: e.Topic, State: e.State()})
		}
	}
	return list
}

// parkedRow is a row for operator_change.sql.
type parkedRow struct {
	Shard            int16              `json:"shard"`
	Position         int64              `json:"position"`
	State            string             `json:"state"`
	Blocks           bool               `json:"blocks"`
	Attempts         int                `json:"attempts"`
	DueNow           bool               `json:"due_now"`
	TopicOverride    string             `json:"topic_override,omitempty"`
	MetadataOverride map[string]*string `json:"metadata_override,omitempty"`
	Owner            string             `json:"owner"`
}

func (p changing) write(ctx context.Context, tx *sql.Tx, targets []Target, by inbox.By) error {
	rows, lines := make([]parkedRow, 0, len(targets)), make([]Audited, len(targets))
	for n, t := range targets {
		lines[n] = Audited{t.After.EventID, map[string]any{
			"event_id": t.After.EventID, "topic": t.After.Topic, "state": t.Before.State, "differences": t.differences,
		}}
		if t.pending {
			continue
		}
		rows = append(rows, parkedRow{
			t.After.Shard, t.After.Position, t.After.State, t.After.Blocks, t.After.Attempts, t.DueNow,
			t.After.TopicOverride, t.After.MetadataOverride, t.After.Owner,
		})
	}
	if pending := pendingIDs(targets); len(pending) > 0 {
		if _, err := tx.ExecContext(ctx, p.sql(outboxDiscardSQL), pq.Array(pending)); err != nil {
			return outboxdb.Explain(err)
		}
	}
	list, err := json.Marshal(rows)
	if err != nil {
		return err
	}
	result, err := tx.ExecContext(ctx, p.sql(outboxChangeSQL), string(list))
	if err != nil {
		return outboxdb.Explain(err)
	}
	if changed, err := result.RowsAffected(); err != nil || changed != int64(len(rows)) {
		return errors.Join(err, fmt.Errorf("%d of %d locked events changed", changed, len(rows)))
	}
	return Audit(ctx, tx, p.schema, p.Action, by, lines)
}

// inNamedOrder returns one change for each distinct id, in the order of ids. An id that was not found gets ErrNotFound.
func inNamedOrder(ids []string, found []admintype.OutboxChange) []admintype.OutboxChange {
	byID := make(map[string]admintype.OutboxChange, len(found))
	for _, c := range found {
		byID[c.EventID] = c
	}
	list := make([]admintype.OutboxChange, 0, len(ids))
	seen := map[string]bool{}
	for _, id := range ids {
		if seen[id] {
			continue
		}
		seen[id] = true
		c, ok := byID[id]
		if !ok {
			c = admintype.OutboxChange{EventID: id, Err: outboxdb.ErrNotFound}
		}
		list = append(list, c)
	}
	return list
}

// compare puts the fields that change into t.differences.
func (t *Target) compare() error {
	add := func(field string, before, after *string) {
		if (before == nil) != (after == nil) || before != nil && *before != *after {
			t.differences = append(t.differences, admintype.Difference{Field: field, Before: before, After: after})
		}
	}
	dueAfter := dueText(t.After.DueAt)
	if t.DueNow {
		dueAfter = new("now")
	}
	add("state", new(t.Before.State), new(t.After.State))
	add("blocks", new(strconv.FormatBool(t.Before.Blocks)), new(strconv.FormatBool(t.After.Blocks)))
	add("due_at", dueText(t.Before.DueAt), dueAfter)
	add("attempts", new(strconv.Itoa(t.Before.Attempts)), new(strconv.Itoa(t.After.Attempts)))
	add("owner", new(t.Before.Owner), new(t.After.Owner))
	add("topic", new(cmp.Or(t.Before.TopicOverride, t.Before.Topic)), new(cmp.Or(t.After.TopicOverride, t.After.Topic)))
	if maps.EqualFunc(t.Before.MetadataOverride, t.After.MetadataOverride, func(a, b *string) bool { return a == b }) {
		return nil // so an event whose metadata cannot be decoded can be discarded
	}
	before, err := t.event.MetadataWith(t.Before.MetadataOverride)
	if err != nil {
		return err
	}
	after, err := t.event.MetadataWith(t.After.MetadataOverride)
	if err != nil {
		return err
	}
	keys := maps.Clone(before)
	maps.Copy(keys, after)
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		add("metadata."+key, metadataValue(before, key), metadataValue(after, key))
	}
	return nil
}

func dueText(t *time.Time) *string {
	if t == nil {
		return nil
	}
	return new(t.UTC().Format(time.RFC3339Nano))
}

func metadataValue(metadata map[string]string, key string) *string {
	if v, ok := metadata[key]; ok {
		return &v
	}
	return nil
}
