package inbox

// This file writes the inbox rows of a shared transaction. One statement inserts them all. Usually each member gets its row.
// Otherwise further statements find out which members are duplicates and which are blocked.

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
	//go:embed sql/unmark_batch.sql
	unmarkBatchSQL string
)

// sliceTakenSQL says whether an event's transaction has committed under a claim, with an effect or as a skip.
const sliceTakenSQL = `select exists (select from {{schema}}.inbox where consumer = (select $1::text) and event_id = $2::text and state = 'done' and claim = $3::bigint)`

// inboxRows are the rows that a shared transaction writes for its members. take sets the fields.
type inboxRows struct {
	*effectTx
	xid        string        // the transaction's id when it wrote the rows
	startLimit time.Duration // for how long the transaction may start effects while it locks them; at most batchTime
}

// take inserts the inbox rows, and returns the members that got one. It sets the outcome or error of the other members.
func (t *inboxRows) take(members []*member) (taken []*member, err error) {
	events, ids := make([]*Event, len(members)), make([]string, len(members))
	// All effects share one lock limit, so the shortest applies.
	effectLockMS := batchTime.Milliseconds()
	for i, m := range members {
		events[i], ids[i] = &m.event, m.event.ID
		effectLockMS = min(effectLockMS, t.limits.effectLockMS(m.budget))
	}
	// The insert itself waits only briefly for a lock, because all members wait with it.
	limits := t.limits
	limits.LockTimeout = min(limits.LockTimeout, batchLockTimeout)
	rows, err := t.store.insertAll(t.ctx, t.tx, events, limits, effectLockMS)
	t.xid = rows.xid
	// Effects stop starting well before a transaction that waits for our locks would check for a deadlock.
	deadlockTimeout := time.Duration(rows.deadlockMS) * time.Millisecond
	t.startLimit = min(batchTime, deadlockTimeout/2)
	if err != nil || rows.count == len(members) {
		return members, err
	}
	return t.classifyMembers(members, ids)
}

// inserted is the result of mark_batch.sql.
type inserted struct {
	count      int    // the number of inserted rows
	xid        string // the transaction's id
	deadlockMS int64  // the session's deadlock_timeout
}

// insertAll inserts the rows of one consumer's events, except for events that have a row or a blocked key. The same statement sets
// the transaction's time limits. The insert waits for a lock for limits.LockTimeout, and later statements for at most effectLockMS.
func (s *Store) insertAll(ctx context.Context, tx *sql.Tx, events []*Event, limits Limits, effectLockMS int64) (rows inserted, err error) {
	n := len(events)
	c := columns.For(n) // an array for each column
	topics, attempts := make(pq.StringArray, n), make(pq.Int64Array, n)
	for i, e := range events {
		delivery := e.Delivery
		delivery.Key = columns.WaitKey(delivery.Key) // an event without a key gets a placeholder key, which a refill can block
		c.Set(i, e.ID, delivery, e.HasDelivery, e.Payload)
		topics[i], attempts[i] = e.Delivery.Topic, int64(e.attempts())
	}
	shared := n > 1 // effects that share a transaction get a much shorter lock limit
	args := []any{
		postgres.Milliseconds(limits.IdleTimeout), postgres.Milliseconds(limits.LockTimeout), // $1, $2
		events[0].Consumer,                                                                      // $3
		c.IDs, attempts, topics, c.Partitions, c.Offsets, c.Times, c.PayloadHashes, c.KeyHashes, // $4 to $11: an element for each event
		effectLockMS, shared, // $12, $13: the lock limit of the effects
	}
	ignoredSettings := new(string) // the statement changes settings by selecting them, which makes a column
	results := []any{&rows.count, &rows.xid, &rows.deadlockMS, ignoredSettings}
	if slices.ContainsFunc(events, func(e *Event) bool { return e.PresumedSkip != nil }) {
		err = s.insertWithSkips(ctx, tx, events, args, results)
	} else {
		err = tx.QueryRowContext(ctx, s.SQL(markBatchSQL), args...).Scan(results...)
	}
	return rows, err
}

// insertWithSkips runs mark_skips.sql in place of mark_batch.sql, whose args and results it gets. A presumed skip is an event for
// which the consumer probably has no route, and the statement inserts its row as a skip.
//
// The statement inserts an ordinary row instead if a live process has a route for the type, or if the event has the record of a
// call. So insertWithSkips notes in each PresumedSkip which kind of row the event has got.
func (s *Store) insertWithSkips(ctx context.Context, tx *sql.Tx, events []*Event, args, results []any) error {
	types := make(pq.StringArray, len(events))
	for i, e := range events {
		if e.PresumedSkip != nil {
			types[i] = e.PresumedSkip.Type
		}
	}
	var skipped pq.StringArray
	args = append(args, types)
	results = append(results, &skipped)
	err := tx.QueryRowContext(ctx, s.SQL(markSkipsSQL), args...).Scan(results...)
	slices.Sort(skipped)
	for _, e := range events {
		if e.PresumedSkip != nil {
			_, found := slices.BinarySearch(skipped, e.ID)
			e.PresumedSkip.Note(found)
		}
	}
	return err
}

// rowsOf looks up the rows of events. The result has an entry for each id that has a row. The entry is true if this transaction has
// inserted the row.
func (t *inboxRows) rowsOf(ctx context.Context, on postgres.Executor, consumer string, ids []string) (map[string]bool, error) {
	found := map[string]bool{}
	args := []any{consumer, pq.Array(ids), t.xid}
	err := postgres.Each(ctx, on, t.store.SQL(takenBatchSQL), args, func(scan postgres.Scan) error {
		var id string
		var mine bool
		err := scan(&id, &mine)
		found[id] = mine
		return err
	})
	return found, err
}

// classifyMembers finds out which members are taken, duplicates or blocked, after the insert has left some of them out. It returns
// the taken ones. That costs the batch another round trip.
func (t *inboxRows) classifyMembers(members []*member, ids []string) (taken []*member, err error) {
	found, err := t.rowsOf(t.ctx, t.tx, members[0].event.Consumer, ids)
	if err != nil {
		return nil, err
	}
	var duplicates []*member
	for _, m := range members {
		mine, hasRow := found[m.event.ID]
		switch {
		case mine:
			taken = append(taken, m)
		case hasRow:
			duplicates = append(duplicates, m)
		default:
			// The event has no row, so a parked event blocks its key. Rarely, the key is free, and retention has just deleted the
			// event's row. The caller's ParkBehind then returns NotBlocked.
			m.err = infrastructure("take event", ErrBlocked)
		}
	}
	return taken, t.recordDuplicates(duplicates)
}

// someInt returns n, or NULL unless valid is set.
func someInt(n int64, valid bool) sql.NullInt64 { return sql.NullInt64{Int64: n, Valid: valid} }

// recordDuplicates records the deliveries whose events had a row already. Each member gets the outcome Duplicate, or
// ErrPayloadMismatch if its payload differs from the first one, or the error of checkDuplicate.
func (t *inboxRows) recordDuplicates(members []*member) error {
	if len(members) == 0 {
		return nil
	}
	var ids, topics []string
	var partitions, offsets []sql.NullInt64
	var hashes pq.ByteaArray
	var perTopic pq.BoolArray
	byID := map[string]*member{}
	for _, m := range members {
		e := m.event
		byID[e.ID] = m
		ids, topics = append(ids, e.ID), append(topics, e.Delivery.Topic)
		partitions = append(partitions, someInt(int64(e.Delivery.Partition), e.HasDelivery))
		offsets = append(offsets, someInt(e.Delivery.Offset, e.HasDelivery))
		hash := sha256.Sum256(e.Payload)
		hashes = append(hashes, hash[:])
		perTopic = append(perTopic, e.isPerTopic())
	}
	rows, err := t.tx.QueryContext(t.ctx, t.store.SQL(duplicatesBatchSQL), members[0].event.Consumer,
		pq.Array(ids), pq.Array(topics), pq.Array(partitions), pq.Array(offsets), hashes, perTopic)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		var id, firstTopic string
		var differs bool
		if err := rows.Scan(&id, &differs, &firstTopic); err != nil {
			return err
		}
		m := byID[id]
		if m.event.isOtherThan(firstTopic) {
			m.err = fmt.Errorf("inbox: %w", ErrOtherTopic)
			continue
		}
		if differs {
			t.store.reportOtherTopic(&m.event, firstTopic)
			m.err = event.Permanent(fmt.Errorf("inbox: %w", ErrPayloadMismatch))
		} else if m.err = t.store.checkDuplicate(t.ctx, &m.event, firstTopic); m.err == nil {
			m.outcome = Duplicate
		}
	}
	return rows.Err() // if retention has just deleted a row, its member falls back to Store.Once
}

// committed reports whether the transaction, which is over, has committed the rows. They commit together, so it looks only at
// the first.
func (t *inboxRows) committed(ctx context.Context, on postgres.Executor, taken []*member) (bool, error) {
	first := &taken[0].event
	if first.Replayed { // its row has existed before the transaction, so only its state and claim can show the commit
		var done bool
		err := postgres.QueryRow(ctx, on, t.store.SQL(sliceTakenSQL), first.Consumer, first.ID, first.Claim).Scan(&done)
		return done, err
	}
	rows, err := t.rowsOf(ctx, on, first.Consumer, []string{first.ID})
	return rows[first.ID], err
}

// remove deletes the inbox rows that this transaction has inserted for the chosen members, so that their events do not
// count as handled.
func (t *inboxRows) remove(ctx context.Context, on postgres.Executor, taken []*member, chosen func(*member) bool) error {
	var ids []string
	for _, m := range taken {
		if chosen(m) {
			ids = append(ids, m.event.ID)
		}
	}
	if len(ids) == 0 {
		return nil
	}
	_, err := postgres.Exec(ctx, on, t.store.SQL(unmarkBatchSQL), taken[0].event.Consumer, pq.Array(ids), t.xid)
	return err
}
