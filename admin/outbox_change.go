package admin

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
	"github.com/millrace-go/millrace/internal/admin/outboxstore"
	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/outbox_change.sql
var outboxChangeSQL string

// outboxLockSQL locks parked events until the end of the transaction, in the order in which every change locks them.
const outboxLockSQL = `select from {{schema}}.outbox_parked where event_id = any($1::text[]) order by entry for update`

// The actions of the audit that have rules of their own.
const (
	outboxDiscard = "discard"
	outboxEdit    = "edit"
)

// parkedChange changes the selected events in one transaction, together with their audit rows.
type parkedChange struct {
	*Client
	action string
	events ParkedSelection
	rule   func(*parkedTarget) error // sets the event's after, or says why it cannot change
}

// parkedTarget is a parked event before and after a change.
type parkedTarget struct {
	event         outboxstore.Event
	before, after admintype.ParkedEvent
	differences   []admintype.Difference
	dueNow        bool
	pending       bool // it has no parked row, so only its relay can change it
}

func (c *Client) inOutbox(action string, events ParkedSelection, invalid error, rule func(*parkedTarget) error) Change[[]admintype.OutboxChange] {
	if len(events.EventIDs) > admintype.MaxParked {
		invalid = errors.Join(invalid, fmt.Errorf("EventIDs are more than %d", admintype.MaxParked))
	}
	return listed[admintype.OutboxChange]{
		name:  func(e admintype.OutboxChange) (inbox.Ref, error) { return inbox.Ref{EventID: e.EventID}, e.Err },
		skips: events.EventIDs == nil,
		do: func(ctx context.Context, only []inbox.Ref, by inbox.By, dryRun bool) ([]admintype.OutboxChange, error) {
			changes, err := parkedChange{c, action, events, rule}.run(ctx, only, by, dryRun)
			if err != nil {
				return nil, fmt.Errorf("outbox: %s: %w", action, err)
			}
			return changes, nil
		},
	}.change(errors.Join(invalid, events.Filter.Validate()))
}

// run changes all events of only or none, and without only those that are selected. A dry run locks and writes nothing.
func (p parkedChange) run(ctx context.Context, only []inbox.Ref, by inbox.By, dryRun bool) (changes []admintype.OutboxChange, err error) {
	if err := checkOutboxAuthor(by, p.action); err != nil {
		return nil, err
	}
	if only != nil {
		p.events.EventIDs = nil
		for _, ref := range only {
			p.events.EventIDs = append(p.events.EventIDs, ref.EventID)
		}
	}
	ids, filter, err := p.selected(ctx)
	if err != nil {
		return nil, err
	}
	var targets []parkedTarget
	if dryRun {
		if targets, changes, err = p.decide(ctx, p.db, ids, filter); len(pendingIDs(targets)) > 0 {
			err = outboxdb.RequireRelays(ctx, p.db, p.config.Schema, "a pending event cannot be discarded")
		}
		return changes, err
	}
	err = outboxdb.RunAndCommit(ctx, p.db, sql.LevelReadCommitted, false, func(ctx context.Context, tx *sql.Tx) (err error) {
		if _, err := tx.ExecContext(ctx, p.query(outboxLockSQL), pq.Array(ids)); err != nil {
			return outboxdb.Explain(err)
		}
		targets, changes, err = p.decide(ctx, tx, ids, filter) // only after locking: the previous holder may have changed the events
		switch {
		case err != nil:
			return err
		case len(targets) < len(only):
			return fmt.Errorf("%w: %d would change, not %d", ErrChanged, len(targets), len(only))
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
func (p parkedChange) selected(ctx context.Context) ([]string, admintype.ParkedFilter, error) {
	if p.events.EventIDs != nil {
		storable := slices.DeleteFunc(slices.Clone(p.events.EventIDs), func(id string) bool { return !postgres.IsText(id) })
		slices.Sort(storable)
		return slices.Compact(storable), admintype.ParkedFilter{Limit: admintype.MaxParked}, nil
	}
	filter := p.events.Filter
	filter.Limit = cmp.Or(filter.Limit, admintype.MaxParked+1)
	parked, err := p.outbox().Parked(ctx, p.db, nil, filter)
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
func (p parkedChange) decide(
	ctx context.Context, db postgres.Querier, ids []string, filter admintype.ParkedFilter,
) (targets []parkedTarget, changes []admintype.OutboxChange, err error) {
	parked, err := p.outbox().Parked(ctx, db, ids, filter)
	if err != nil {
		return nil, nil, err
	}
	events, err := p.outbox().Events(ctx, db, ids, false)
	if err != nil {
		return nil, nil, err
	}
	rows := len(parked)
	withPending := p.action == outboxDiscard && p.events.EventIDs != nil
	if withPending {
		parked = append(parked, withoutRow(parked, events)...)
	}
	for n, e := range parked {
		t := parkedTarget{event: events[e.EventID], before: e, after: e, pending: n >= rows}
		t.after.MetadataOverride = maps.Clone(e.MetadataOverride)
		delete(events, e.EventID)
		change := admintype.OutboxChange{EventID: e.EventID, State: e.State}
		if change.Err = p.rule(&t); change.Err == nil {
			if err := t.compare(); err != nil {
				return nil, nil, err
			}
			change.State, change.Differences, targets = t.after.State, t.differences, append(targets, t)
		}
		changes = append(changes, change)
	}
	for id, e := range events { // those that are not parked
		change := admintype.OutboxChange{EventID: id, State: e.State(), Err: fmt.Errorf("%w: it is %s", outboxstore.ErrNotParked, e.State())}
		if withPending {
			change.Err = errDiscardTooLate
		}
		changes = append(changes, change)
	}
	if p.events.EventIDs != nil {
		changes = inNamedOrder(p.events.EventIDs, changes)
	}
	return targets, changes, nil
}

// withoutRow describes the events that are neither parked nor sent.
func withoutRow(parked []admintype.ParkedEvent, events map[string]outboxstore.Event) (list []admintype.ParkedEvent) {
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

// parkedRow is a row for outbox_change.sql.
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

func (p parkedChange) write(ctx context.Context, tx *sql.Tx, targets []parkedTarget, by inbox.By) error {
	rows, lines := make([]parkedRow, 0, len(targets)), make([]outboxAudit, len(targets))
	for n, t := range targets {
		lines[n] = outboxAudit{t.after.EventID, map[string]any{
			"event_id": t.after.EventID, "topic": t.after.Topic, "state": t.before.State, "differences": t.differences,
		}}
		if t.pending {
			continue
		}
		rows = append(rows, parkedRow{
			t.after.Shard, t.after.Position, t.after.State, t.after.Blocks, t.after.Attempts, t.dueNow,
			t.after.TopicOverride, t.after.MetadataOverride, t.after.Owner,
		})
	}
	if pending := pendingIDs(targets); len(pending) > 0 {
		if _, err := tx.ExecContext(ctx, p.query(outboxDiscardSQL), pq.Array(pending)); err != nil {
			return outboxdb.Explain(err)
		}
	}
	list, err := json.Marshal(rows)
	if err != nil {
		return err
	}
	result, err := tx.ExecContext(ctx, p.query(outboxChangeSQL), string(list))
	if err != nil {
		return outboxdb.Explain(err)
	}
	if changed, err := result.RowsAffected(); err != nil || changed != int64(len(rows)) {
		return errors.Join(err, fmt.Errorf("%d of %d locked events changed", changed, len(rows)))
	}
	return p.auditOutbox(ctx, tx, p.action, by, lines)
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

// compare lists the fields that change in t.differences.
func (t *parkedTarget) compare() error {
	add := func(field string, before, after *string) {
		if (before == nil) != (after == nil) || before != nil && *before != *after {
			t.differences = append(t.differences, admintype.Difference{Field: field, Before: before, After: after})
		}
	}
	dueAfter := dueText(t.after.DueAt)
	if t.dueNow {
		dueAfter = new("now")
	}
	add("state", new(t.before.State), new(t.after.State))
	add("blocks", new(strconv.FormatBool(t.before.Blocks)), new(strconv.FormatBool(t.after.Blocks)))
	add("due_at", dueText(t.before.DueAt), dueAfter)
	add("attempts", new(strconv.Itoa(t.before.Attempts)), new(strconv.Itoa(t.after.Attempts)))
	add("owner", new(t.before.Owner), new(t.after.Owner))
	add("topic", new(cmp.Or(t.before.TopicOverride, t.before.Topic)), new(cmp.Or(t.after.TopicOverride, t.after.Topic)))
	if maps.EqualFunc(t.before.MetadataOverride, t.after.MetadataOverride, func(a, b *string) bool { return a == b }) {
		return nil // so an event whose metadata cannot be decoded can be discarded
	}
	before, err := t.event.MetadataWith(t.before.MetadataOverride)
	if err != nil {
		return err
	}
	after, err := t.event.MetadataWith(t.after.MetadataOverride)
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
