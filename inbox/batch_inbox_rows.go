package inbox

import (
	"context"
	"crypto/sha256"
	"database/sql"
	_ "embed"
	"fmt"
	"slices"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/columns"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	//go:embed sql/mark_batch.sql
	markBatchSQL string
	//go:embed sql/mark_skips.sql
	markSkipsSQL string
	//go:embed sql/taken_batch.sql
	takenBatchSQL string
	//go:embed sql/duplicates_batch.sql
	duplicatesBatchSQL string
)

// take inserts the inbox rows and returns the members that got one. It sets the outcome or error of the other members.
func (t *sharedTx) take(members []*member) (taken []*member, err error) {
	events, ids := make([]*Event, len(members)), make([]string, len(members))
	effectLock := batchTime.Milliseconds()
	for i, m := range members {
		m.event.skip = roster.PresumedIn(m.ctx, m.event.Consumer, m.event.ID)
		events[i], ids[i] = &m.event, m.event.ID
		effectLock = min(effectLock, t.limits.effectLock(m.due))
	}
	limits := t.limits
	limits.LockTimeout = min(limits.LockTimeout, batchLockTimeout)
	rows, err := t.store.insertAll(t.ctx, t.tx, events, limits, effectLock)
	t.xid, t.startFor = rows.xid, min(batchTime, time.Duration(rows.deadlockMS)*time.Millisecond/2)
	if err != nil || rows.count == len(members) {
		return members, err
	}
	return t.tell(members, ids)
}

// inserted is the result of mark_batch.sql.
type inserted struct {
	count      int
	xid        string // of the transaction
	deadlockMS int64  // the session's deadlock_timeout
}

// insertAll inserts the rows of one consumer's events. Later statements wait for a lock for at most effectLock milliseconds.
func (s *Store) insertAll(ctx context.Context, tx *sql.Tx, events []*Event, limits Limits, effectLock int64) (rows inserted, err error) {
	n := len(events)
	c, topics, attempts := columns.For(n), make(pq.StringArray, n), make(pq.Int64Array, n)
	for i, e := range events {
		waiting := e.Delivery
		waiting.Key = columns.WaitKey(waiting.Key)
		c.Set(i, e.ID, waiting, e.HasDelivery, e.Payload)
		topics[i], attempts[i] = e.Delivery.Topic, int64(e.attempts())
	}
	args := []any{
		postgres.Milliseconds(limits.IdleTimeout), postgres.Milliseconds(limits.LockTimeout), events[0].Consumer,
		c.IDs, attempts, topics, c.Partitions, c.Offsets, c.Times, c.PayloadHashes, c.KeyHashes, effectLock, n > 1,
	}
	results := []any{&rows.count, &rows.xid, &rows.deadlockMS, new(string)}
	if slices.ContainsFunc(events, func(e *Event) bool { return e.skip != nil }) {
		err = s.insertWithSkips(ctx, tx, events, args, results)
	} else {
		err = tx.QueryRowContext(ctx, s.query(markBatchSQL), args...).Scan(results...)
	}
	return rows, err
}

// insertWithSkips runs mark_skips.sql in the place of mark_batch.sql, and tells each presumed skip how its row was inserted.
func (s *Store) insertWithSkips(ctx context.Context, tx *sql.Tx, events []*Event, args, results []any) error {
	types := make(pq.StringArray, len(events))
	for i, e := range events {
		if e.skip != nil {
			types[i] = e.skip.Type
		}
	}
	var skipped pq.StringArray
	err := tx.QueryRowContext(ctx, s.query(markSkipsSQL), append(args, types)...).Scan(append(results, &skipped)...)
	slices.Sort(skipped)
	for _, e := range events {
		if e.skip != nil {
			_, found := slices.BinarySearch(skipped, e.ID)
			e.skip.Note(found, err)
		}
	}
	return err
}

// rowsOf returns the ids that have a row, and for each whether this transaction has inserted it.
func (t *sharedTx) rowsOf(ctx context.Context, on postgres.Executor, consumer string, ids []string) (map[string]bool, error) {
	found := map[string]bool{}
	err := postgres.Each(ctx, on, t.store.query(takenBatchSQL), []any{consumer, pq.Array(ids), t.xid}, func(scan postgres.Scan) error {
		var id string
		var mine bool
		err := scan(&id, &mine)
		found[id] = mine
		return err
	})
	return found, err
}

// tell sorts the members into taken, duplicate and blocked, after the insert has skipped some of them.
// That costs the batch another round trip.
func (t *sharedTx) tell(members []*member, ids []string) (taken []*member, err error) {
	found, err := t.rowsOf(t.ctx, t.tx, members[0].event.Consumer, ids)
	if err != nil {
		return nil, err
	}
	var duplicates []*member
	for _, m := range members {
		switch mine, ok := found[m.event.ID]; {
		case mine:
			taken = append(taken, m)
		case ok:
			duplicates = append(duplicates, m)
		default: // if retention has just deleted the row instead, ParkBehind returns NotBlocked
			m.err = infrastructure("take event", ErrBlocked)
		}
	}
	return taken, t.dispose(duplicates)
}

func someInt(n int64, valid bool) sql.NullInt64 { return sql.NullInt64{Int64: n, Valid: valid} }

// dispose records the deliveries whose events had a row already, as duplicates or mismatches.
func (t *sharedTx) dispose(members []*member) error {
	if len(members) == 0 {
		return nil
	}
	var ids, topics []string
	var partitions, offsets []sql.NullInt64
	var hashes pq.ByteaArray
	byID := map[string]*member{}
	for _, m := range members {
		e := m.event
		byID[e.ID] = m
		ids, topics = append(ids, e.ID), append(topics, e.Delivery.Topic)
		partitions = append(partitions, someInt(int64(e.Delivery.Partition), e.HasDelivery))
		offsets = append(offsets, someInt(e.Delivery.Offset, e.HasDelivery))
		hash := sha256.Sum256(e.Payload)
		hashes = append(hashes, hash[:])
	}
	rows, err := t.tx.QueryContext(t.ctx, t.store.query(duplicatesBatchSQL), members[0].event.Consumer,
		pq.Array(ids), pq.Array(topics), pq.Array(partitions), pq.Array(offsets), hashes)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		var id, topic string
		var differs bool
		if err := rows.Scan(&id, &differs, &topic); err != nil {
			return err
		}
		m := byID[id]
		t.store.reportOtherTopic(&m.event, topic)
		m.outcome = Duplicate
		if differs {
			m.outcome, m.err = 0, event.Permanent(fmt.Errorf("inbox: %w", ErrPayloadMismatch))
		}
	}
	return rows.Err() // if retention has just deleted a row, its member falls back to Store.Once
}
