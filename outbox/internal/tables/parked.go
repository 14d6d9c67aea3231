package tables

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/stored"
	"github.com/millrace-go/millrace/outbox/internal/engine"
)

var (
	//go:embed sql/park.sql
	parkSQL string
	//go:embed sql/parked_due.sql
	dueSQL string
	//go:embed sql/parked_followers.sql
	followersSQL string
	//go:embed sql/parked_keys.sql
	keysSQL string
	//go:embed sql/control.sql
	controlSQL string
	//go:embed sql/parked_first.sql
	firstErrorsSQL string
	//go:embed sql/suspect.sql
	suspectSQL string
	//go:embed sql/suspect_clear.sql
	clearSuspectSQL string
	//go:embed sql/parked_revive.sql
	reviveSQL string
	//go:embed sql/discard.sql
	discardSQL string
)

const discardsSQL = `select shard, position, topic from {{schema}}.outbox_discard where shard = any($1::smallint[])`

// Parker reads and writes parked rows for one session.
type Parker struct {
	db                                            *sql.DB
	name                                          string
	anchor                                        string
	park, due, followers, control, suspect, first string
	clearSuspect, revive, discards, discard       string
}

// NewParker returns a Parker that writes only while the database has this anchor. name identifies the relay in the audit.
func NewParker(db *sql.DB, schema, name, anchor string) Parker {
	return Parker{
		db: db, name: name, anchor: anchor,
		park: loadSQL(parkSQL, schema), due: loadSQL(dueSQL, schema), followers: loadSQL(followersSQL, schema),
		control: loadSQL(controlSQL, schema), suspect: loadSQL(suspectSQL, schema), first: loadSQL(firstErrorsSQL, schema),
		clearSuspect: loadSQL(clearSuspectSQL, schema), revive: loadSQL(reviveSQL, schema),
		discards: loadSQL(discardsSQL, schema), discard: loadSQL(discardSQL, schema),
	}
}

// Write writes parked rows and returns the shards that the relay still owns.
func (p Parker) Write(ctx context.Context, rows []engine.ParkedAs) (mine map[int16]bool, err error) {
	n := len(rows)
	owners := make([]*engine.Shard, n)
	shards, positions, attempts, delays, revisions := make([]int64, n), make([]int64, n), make([]int64, n), make([]int64, n), make([]int64, n)
	ids, states, stages, classes, texts := make([]string, n), make([]string, n), make([]string, n), make([]string, n), make([]string, n)
	blocks, skipped := make([]bool, n), make([]bool, n)
	for k, r := range rows {
		owners[k] = r.Shard
		shards[k], positions[k], ids[k], states[k], blocks[k] = int64(r.Event.Shard), r.Position, r.EventID, r.State, r.Blocks
		attempts[k], delays[k], skipped[k], revisions[k] = int64(r.Attempts), r.Delay.Milliseconds(), r.Skipped, -1
		stages[k], classes[k], texts[k] = r.Failure.Stage, r.Failure.Class, r.Failure.Text
		if r.Item.Parked != nil {
			revisions[k] = int64(r.Item.Parked.Revision)
		}
	}
	args := append(tokensOf(owners), p.anchor, p.name, pq.Array(shards), pq.Array(positions), pq.Array(ids), pq.Array(states), pq.Array(blocks),
		pq.Array(attempts), pq.Array(delays), pq.Array(stages), pq.Array(classes), pq.Array(texts), pq.Array(revisions), pq.Array(skipped))
	mine, err = shardSet(ctx, p.db, p.park, args...)
	if postgres.EscapeRefused(err, texts) { // args refers to texts
		mine, err = shardSet(ctx, p.db, p.park, args...)
	}
	if err != nil {
		return nil, fmt.Errorf("park: %w", err)
	}
	return mine, nil
}

// FirstErrors returns the first error of each event that was parked before and has failed again.
func (p Parker) FirstErrors(ctx context.Context, rows []engine.ParkedAs) (map[engine.Place]string, error) {
	var shards, positions []int64
	for _, r := range rows {
		if r.Item.Parked != nil && r.Failure.Text != "" {
			shards, positions = append(shards, int64(r.Event.Shard)), append(positions, r.Position)
		}
	}
	if len(shards) == 0 {
		return nil, nil
	}
	first := map[engine.Place]string{}
	err := postgres.Each(ctx, p.db, p.first, []any{pq.Array(shards), pq.Array(positions)}, func(scan postgres.Scan) error {
		var at engine.Place
		var text string
		err := scan(&at.Shard, &at.Position, &text)
		first[at] = text
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("read first errors: %w", err)
	}
	return first, nil
}

// ReadDue reads the events that have been due for at least age. next is the time until more are due, or negative if none will be.
func (p Parker) ReadDue(ctx context.Context, shards []int64, held []string, limit engine.Room, loaded engine.Memory, age time.Duration) (items []*engine.Item, next time.Duration, err error) {
	next = -1
	args := []any{pq.Array(shards), pq.Array(held), limit.Rows, limit.Bytes, pq.Array(loaded.Shards), pq.Array(loaded.Positions), age.Milliseconds()}
	err = postgres.Each(ctx, p.db, p.due, args, func(scan postgres.Scan) error {
		var wait sql.NullInt64
		i, err := scanParked(scan, &wait)
		if wait.Valid {
			next = time.Duration(wait.Int64) * time.Millisecond
		}
		if i != nil {
			items = append(items, i)
		}
		return err
	})
	if err != nil {
		return nil, 0, fmt.Errorf("read due events: %w", err)
	}
	return items, next, nil
}

// ReadFollowers reads the next followers of the keys, in order, and reports which keys have more.
func (p Parker) ReadFollowers(ctx context.Context, of []engine.KeyRow, rows int, bytes int64, loaded engine.Memory) (items []*engine.Item, more map[engine.OrderKey]bool, err error) {
	var shards, after []int64
	var topics, keys []string
	for _, k := range of {
		shards, topics, keys, after = append(shards, int64(k.Shard)), append(topics, k.Topic), append(keys, k.Key), append(after, k.After)
	}
	more = map[engine.OrderKey]bool{}
	args := []any{pq.Array(shards), pq.Array(topics), pq.Array(keys), rows, bytes, pq.Array(loaded.Shards), pq.Array(loaded.Positions), pq.Array(after)}
	err = postgres.Each(ctx, p.db, p.followers, args, func(scan postgres.Scan) error {
		var number int
		var rest bool
		i, err := scanParked(scan, &number, &rest)
		if err != nil {
			return err
		}
		if rest {
			more[of[number-1].OrderKey] = true
		}
		if i != nil {
			items = append(items, i)
		}
		return nil
	})
	if err != nil {
		return nil, nil, fmt.Errorf("read followers: %w", err)
	}
	return items, more, nil
}

// scanParked scans the leading columns into others and returns the event in the last column, or nil if that is null.
func scanParked(scan postgres.Scan, others ...any) (*engine.Item, error) {
	var raw []byte
	if err := scan(append(others, &raw)...); err != nil || raw == nil {
		return nil, err
	}
	row, err := stored.ReadWire(raw)
	if err != nil {
		return nil, err
	}
	p := &engine.Parked{}
	p.State, _ = row.Str()
	p.Blocks, p.Attempts, p.Revision, p.Entry = row.Num() == 1, int(row.Num()), int(row.Num()), row.Num()
	p.Topic, _ = row.Str()
	p.Metadata = row.JSONB()
	p.Unexplained = row.Num() == 1
	i := itemOf(&row)
	i.Parked = p
	return i, row.End()
}

// ReadControl reads the control version, the pauses, the confirmed partitions, and the blocked keys and requested
// discards of these shards.
func (p Parker) ReadControl(ctx context.Context, schema string, shards []int64) (c engine.Control, err error) {
	var topics, kinds, ids, confirmed pq.StringArray
	var partitions pq.Int32Array
	if err := postgres.QueryRow(ctx, p.db, p.control).Scan(&c.Version, &topics, &kinds, &ids, &confirmed, &partitions); err != nil {
		if errors.Is(err, sql.ErrNoRows) {
			err = &postgres.EmptiedError{Schema: schema, Tables: "outbox_control"}
		}
		return engine.Control{}, fmt.Errorf("read control: %w", err)
	}
	c.Pauses = engine.Pauses{Topics: map[string]bool{}, Aggregates: map[engine.Aggregate]bool{}}
	for _, topic := range topics {
		c.Topics[topic] = true
	}
	for n := range ids {
		c.Aggregates[engine.Aggregate{Kind: kinds[n], ID: ids[n]}] = true
	}
	c.Partitions = make(map[string]int32, len(confirmed))
	for n, topic := range confirmed {
		c.Partitions[topic] = partitions[n]
	}
	if c.Keys, err = readKeys(ctx, p.db, schema, shards); err != nil {
		return engine.Control{}, fmt.Errorf("read control: %w", err)
	}
	err = postgres.Each(ctx, p.db, p.discards, []any{pq.Array(shards)}, func(scan postgres.Scan) error {
		var d engine.Discard
		err := scan(&d.Shard, &d.Position, &d.Topic)
		c.Discards = append(c.Discards, d)
		return err
	})
	if err != nil {
		return engine.Control{}, fmt.Errorf("read control: %w", err)
	}
	return c, nil
}

// Discard carries out the requests of operators, and returns the shards that the relay still owns.
func (p Parker) Discard(ctx context.Context, plan []*engine.Discard) (mine map[int16]bool, err error) {
	owners, shards, positions := make([]*engine.Shard, len(plan)), make([]int64, len(plan)), make([]int64, len(plan))
	for n, d := range plan {
		owners[n], shards[n], positions[n] = d.Owner, int64(d.Shard), d.Position
	}
	if mine, err = shardSet(ctx, p.db, p.discard, append(tokensOf(owners), p.anchor, pq.Array(shards), pq.Array(positions))...); err != nil {
		return nil, fmt.Errorf("discard: %w", err)
	}
	return mine, nil
}

func readKeys(ctx context.Context, db *sql.DB, schema string, shards []int64) (keys []engine.KeyRow, err error) {
	err = postgres.Each(ctx, db, loadSQL(keysSQL, schema), []any{pq.Array(shards)}, func(scan postgres.Scan) error {
		var k engine.KeyRow
		err := scan(&k.Shard, &k.Topic, &k.Key, &k.Head, &k.Aggregate.Kind, &k.Aggregate.ID)
		keys = append(keys, k)
		return err
	})
	return keys, err
}

// PutOnRecord records that an event is about to be sent alone. It returns ErrLeaseLost if the relay has lost the shard.
func (p Parker) PutOnRecord(ctx context.Context, t engine.Token, position int64) error {
	result, err := postgres.Exec(ctx, p.db, p.suspect, t.Shard, t.ClaimID, t.ClaimVersion, p.anchor, position)
	if err != nil {
		return fmt.Errorf("put on record: %w", err)
	}
	if n, err := result.RowsAffected(); err != nil || n == 0 {
		return errors.Join(ErrLeaseLost, err)
	}
	return nil
}

// ClearRecord undoes PutOnRecord, also for the earlier relays that ended while sending the event.
func (p Parker) ClearRecord(ctx context.Context, t engine.Token, position int64) error {
	if _, err := postgres.Exec(ctx, p.db, p.clearSuspect, t.Shard, t.ClaimID, t.ClaimVersion, p.anchor, position); err != nil {
		return fmt.Errorf("clear suspect: %w", err)
	}
	return nil
}

// Revive makes events due that were quarantined for crashes and have had their pause. next is the time until more can be
// revived, or negative if none can.
func (p Parker) Revive(ctx context.Context, shards []*engine.Shard) (revived []engine.Revival, next time.Duration, err error) {
	next = -1
	args := append(tokensOf(shards), p.anchor, engine.MaxRevivals, engine.FirstRevival.Milliseconds())
	err = postgres.Each(ctx, p.db, p.revive, args, func(scan postgres.Scan) error {
		var r engine.Revival
		var wait sql.NullInt64
		err := scan(&r.Shard, &r.Position, &r.EventID, &wait)
		if pause := time.Duration(wait.Int64) * time.Millisecond; !wait.Valid {
			revived = append(revived, r)
		} else if next < 0 || pause < next {
			next = pause
		}
		return err
	})
	if err != nil {
		return nil, 0, fmt.Errorf("revive: %w", err)
	}
	return revived, next, nil
}
