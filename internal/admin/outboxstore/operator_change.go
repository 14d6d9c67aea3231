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

	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/operator_change.sql
var operatorChangeSQL string

// operatorLockSQL locks parked events until the end of the transaction, in the order in which every operation locks them.
const operatorLockSQL = `select from {{schema}}.outbox_parked where event_id = any($1::text[]) order by entry for update`

// Operation selects the parked events to change and gives the reason.
type Operation struct {
	// EventIDs names the events, at most 10,000. An event that cannot be changed has an error in its Change. If EventIDs is
	// nil, Matching selects the events, and those that cannot be changed stay as they are.
	EventIDs []string
	Matching Filter

	// Expect is the number of events that you expect to change. If the number differs, nothing changes and the error is
	// ErrUnexpectedCount. Nil accepts any number.
	Expect *int

	// Reason is written to the audit. Edit requires it.
	Reason string

	// DryRun reports what would happen, without locking or writing anything.
	DryRun bool
}

// validate reports every invalid field, and a missing actor.
func (op Operation) validate(actor string) error {
	errs := []error{op.Matching.Validate()}
	if actor == "" {
		errs = append(errs, errors.New("OperatorConfig.Actor is missing"))
	}
	if !postgres.IsText(op.Reason) {
		errs = append(errs, errors.New("Reason has a NUL byte or invalid UTF-8"))
	}
	if len(op.EventIDs) > MaxParked {
		errs = append(errs, fmt.Errorf("EventIDs are more than %d", MaxParked))
	}
	return errors.Join(errs...)
}

// operatorTarget is a parked event before and after an operation.
type operatorTarget struct {
	event         Event
	before, after ParkedEvent
	dueNow        bool
	pending       bool // it has no parked row, so only its relay can change it
}

// operate applies decide to each event of the operation, in one transaction.
func (o *Operator) operate(ctx context.Context, action string, op Operation, decide func(*operatorTarget) error) ([]Change, error) {
	changes, err := o.tryOperate(ctx, action, op, decide)
	if err != nil {
		return nil, fmt.Errorf("outbox: %s: %w", action, err)
	}
	return changes, nil
}

func (o *Operator) tryOperate(ctx context.Context, action string, op Operation, decide func(*operatorTarget) error) (changes []Change, err error) {
	if err := op.validate(o.config.Actor); err != nil {
		return nil, err
	}
	ids := distinctStorable(op.EventIDs)
	filter := Filter{Limit: MaxParked}
	if op.EventIDs == nil {
		filter = op.Matching
		filter.Limit = cmp.Or(filter.Limit, MaxParked+1)
		if ids, err = o.matching(ctx, filter); err != nil {
			return nil, err
		}
	}
	decideAll := func(db postgres.Querier) ([]operatorTarget, error) {
		targets, found, err := o.decide(ctx, db, ids, filter, action == actionDiscard && op.EventIDs != nil, decide)
		if err != nil {
			return nil, err
		}
		changes = found
		if op.EventIDs != nil {
			changes = inOrder(op.EventIDs, found)
		}
		if op.Expect != nil && *op.Expect != len(targets) {
			return nil, fmt.Errorf("%w: %d would change, not %d", ErrUnexpectedCount, len(targets), *op.Expect)
		}
		return targets, nil
	}
	if op.DryRun {
		targets, err := decideAll(o.db)
		if slices.ContainsFunc(targets, func(t operatorTarget) bool { return t.pending }) {
			err = outboxdb.RequireRelays(ctx, o.db, o.config.Schema, "a pending event cannot be discarded")
		}
		return changes, err
	}
	err = readCommitted(ctx, o.db, func(ctx context.Context, tx *sql.Tx) error {
		if _, err := tx.ExecContext(ctx, o.sql(operatorLockSQL), pq.Array(ids)); err != nil {
			return outboxdb.Explain(err)
		}
		targets, err := decideAll(tx) // only after locking: the previous holder may have changed the events
		if err != nil || len(targets) == 0 {
			return err
		}
		return o.change(ctx, tx, action, op.Reason, targets)
	})
	return changes, err
}

// matching returns the ids of the events that match the filter, without locking them.
func (o *Operator) matching(ctx context.Context, filter Filter) ([]string, error) {
	parked, err := o.reader.Parked(ctx, o.db, nil, filter)
	if err == nil && len(parked) > MaxParked {
		err = fmt.Errorf("more than %d events match: narrow it down, or set a limit", MaxParked)
	}
	ids := make([]string, len(parked))
	for n := range parked {
		ids[n] = parked[n].EventID
	}
	return ids, err
}

// decide reads the events and passes each parked one to the callback, and with pending also the other unsent ones. It returns the
// events to change, and a Change for every event found.
func (o *Operator) decide(
	ctx context.Context, db postgres.Querier, ids []string, filter Filter, pending bool, decide func(*operatorTarget) error,
) (targets []operatorTarget, changes []Change, err error) {
	parked, err := o.reader.Parked(ctx, db, ids, filter)
	if err != nil {
		return nil, nil, err
	}
	events, err := o.reader.Events(ctx, db, ids, false)
	if err != nil {
		return nil, nil, err
	}
	rows := len(parked)
	if pending {
		parked = append(parked, withoutRow(parked, events)...)
	}
	for n, p := range parked {
		t := operatorTarget{event: events[p.EventID], before: p, after: p, pending: n >= rows}
		t.after.MetadataOverride = maps.Clone(p.MetadataOverride)
		delete(events, p.EventID)
		change := Change{EventID: p.EventID, State: p.State}
		if change.Err = decide(&t); change.Err == nil {
			change.State = t.after.State
			if change.Differences, err = t.differences(); err != nil {
				return nil, nil, err
			}
			targets = append(targets, t)
		}
		changes = append(changes, change)
	}
	for id, e := range events { // those that are not parked
		change := Change{EventID: id, State: e.State(), Err: fmt.Errorf("%w: it is %s", ErrNotParked, e.State())}
		if pending {
			change.Err = errTooLate
		}
		changes = append(changes, change)
	}
	return targets, changes, nil
}

// withoutRow describes the events that are neither parked nor sent.
func withoutRow(parked []ParkedEvent, events map[string]Event) (list []ParkedEvent) {
	others := maps.Clone(events)
	for _, p := range parked {
		delete(others, p.EventID)
	}
	for id, e := range others {
		if e.Receipt == nil {
			list = append(list, ParkedEvent{EventID: id, Topic: e.Topic, State: e.State()})
		}
	}
	return list
}

// operatorChange is a row for operator_change.sql.
type operatorChange struct {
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

func (o *Operator) change(ctx context.Context, tx *sql.Tx, action, reason string, targets []operatorTarget) error {
	rows, lines := make([]operatorChange, 0, len(targets)), make([]audited, len(targets))
	var pending []string
	for n, t := range targets {
		differences, err := t.differences()
		if err != nil {
			return err
		}
		lines[n] = audited{t.after.EventID, map[string]any{
			"event_id": t.after.EventID, "topic": t.after.Topic, "state": t.before.State, "differences": differences,
		}}
		if t.pending {
			pending = append(pending, t.after.EventID)
			continue
		}
		rows = append(rows, operatorChange{
			t.after.Shard, t.after.Position, t.after.State, t.after.Blocks, t.after.Attempts, t.dueNow,
			t.after.TopicOverride, t.after.MetadataOverride, t.after.Owner,
		})
	}
	if err := o.requestDiscards(ctx, tx, pending); err != nil {
		return err
	}
	list, err := json.Marshal(rows)
	if err != nil {
		return err
	}
	result, err := tx.ExecContext(ctx, o.sql(operatorChangeSQL), string(list))
	if err != nil {
		return outboxdb.Explain(err)
	}
	if changed, err := result.RowsAffected(); err != nil || changed != int64(len(rows)) {
		return errors.Join(err, fmt.Errorf("%d of %d locked events changed", changed, len(rows)))
	}
	return o.audit(ctx, tx, action, reason, lines)
}

// distinctStorable removes duplicates, and ids that PostgreSQL would reject.
func distinctStorable(ids []string) []string {
	list := make([]string, 0, len(ids))
	seen := map[string]bool{}
	for _, id := range ids {
		if postgres.IsText(id) && !seen[id] {
			seen[id] = true
			list = append(list, id)
		}
	}
	return list
}

// inOrder returns one change for each distinct id, in the order of ids. An id that was not found gets ErrNotFound.
func inOrder(ids []string, found []Change) []Change {
	byID := make(map[string]Change, len(found))
	for _, c := range found {
		byID[c.EventID] = c
	}
	list := make([]Change, 0, len(ids))
	seen := map[string]bool{}
	for _, id := range ids {
		if seen[id] {
			continue
		}
		seen[id] = true
		c, ok := byID[id]
		if !ok {
			c = Change{EventID: id, Err: outboxdb.ErrNotFound}
		}
		list = append(list, c)
	}
	return list
}

// differences lists the fields that the operation changes.
func (t *operatorTarget) differences() ([]Difference, error) {
	var list []Difference
	add := func(field string, before, after *string) {
		if (before == nil) != (after == nil) || before != nil && *before != *after {
			list = append(list, Difference{field, before, after})
		}
	}
	now := "now"
	dueAfter := due(t.after.DueAt)
	if t.dueNow {
		dueAfter = &now
	}
	blocksBefore, blocksAfter := strconv.FormatBool(t.before.Blocks), strconv.FormatBool(t.after.Blocks)
	attemptsBefore, attemptsAfter := strconv.Itoa(t.before.Attempts), strconv.Itoa(t.after.Attempts)
	add("state", &t.before.State, &t.after.State)
	add("blocks", &blocksBefore, &blocksAfter)
	add("due_at", due(t.before.DueAt), dueAfter)
	add("attempts", &attemptsBefore, &attemptsAfter)
	add("owner", &t.before.Owner, &t.after.Owner)
	topicBefore, topicAfter := t.before.Destination(), t.after.Destination()
	add("topic", &topicBefore, &topicAfter)
	if maps.EqualFunc(t.before.MetadataOverride, t.after.MetadataOverride, func(a, b *string) bool { return a == b }) {
		return list, nil // so an event whose metadata cannot be decoded can be discarded
	}
	before, err := t.event.MetadataWith(t.before.MetadataOverride)
	if err != nil {
		return nil, err
	}
	after, err := t.event.MetadataWith(t.after.MetadataOverride)
	if err != nil {
		return nil, err
	}
	keys := maps.Clone(before)
	maps.Copy(keys, after)
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		add("metadata."+key, value(before, key), value(after, key))
	}
	return list, nil
}

func due(t *time.Time) *string {
	if t == nil {
		return nil
	}
	s := t.UTC().Format(time.RFC3339Nano)
	return &s
}

func value(metadata map[string]string, key string) *string {
	if v, ok := metadata[key]; ok {
		return &v
	}
	return nil
}
