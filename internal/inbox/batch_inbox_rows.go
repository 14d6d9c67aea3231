package inbox

// This file writes the inbox rows of a shared transaction. One statement inserts them all. Usually each member gets its row.
// Otherwise further statements find out which members are duplicates and which are blocked.

import (
	"context"
	"crypto/sha256"
	"database/sql"
	_ "embed"
	"fmt"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	//go:embed sql/taken_batch.sql
	takenBatchSQL string
	//go:embed sql/duplicates_batch.sql
	duplicatesBatchSQL string
	//go:embed sql/unmark_batch.sql
	unmarkBatchSQL string
)

// sliceTakenSQL says whether an event's transaction has committed under a claim, with an effect or as a skip.
const sliceTakenSQL = `select exists (select from {{schema}}.inbox where consumer = (select $1::text) and event_id = $2::text and state = 'done' and claim = $3::bigint)`

// inboxRows are the rows that a shared transaction writes for its members. Call prepareOpening first, and then take.
type inboxRows struct {
	*effectTx
	opening    *postgres.Opening // set by prepareOpening: the insert, which a pgx pool sends with BEGIN; may be nil
	insert     *insertion
	xid        string        // the transaction's id when it wrote the rows
	startLimit time.Duration // for how long the transaction may start effects while it locks them; at most batchTime
}

// prepareOpening sets up the insert of the members' rows, so that a pgx pool can send it together with BEGIN in one round trip. It does
// nothing in the cases that soleTx.prepareOpening names, and for members that have waited in the inbox.
func (t *inboxRows) prepareOpening(members []*member) {
	if members[0].event.Replayed {
		return
	}
	t.insert = t.insertionOf(members)
	if t.store.noPrepare || t.insert.hasSkips() {
		return
	}
	t.opening = &postgres.Opening{
		Context: t.ctx, Setup: []string{t.store.isolation.begin()},
		Statement: t.store.SQL(markBatchSQL), Args: t.insert.args, Dest: t.insert.results(),
	}
}

func (t *inboxRows) insertionOf(members []*member) *insertion {
	events := make([]*Event, len(members))
	// All effects share one lock limit, so the shortest applies.
	effectLockMS := batchTime.Milliseconds()
	for i, m := range members {
		events[i] = &m.event
		effectLockMS = min(effectLockMS, t.limits.effectLockMS(m.budget))
	}
	// The insert itself waits only briefly for a lock, because all members wait with it.
	limits := t.limits
	limits.LockTimeout = min(limits.LockTimeout, batchLockTimeout)
	return newInsertion(events, limits, effectLockMS)
}

// take inserts the inbox rows, or reads the result if the opening has done that. It returns the members that got a row, and sets the
// outcome or error of the others.
func (t *inboxRows) take(members []*member) (taken []*member, err error) {
	if o := t.opening; o != nil && o.Sent {
		err = o.Failure
	} else {
		err = t.insert.run(t.ctx, t.tx, t.store)
	}
	rows := t.insert.inserted
	t.xid = rows.xid
	// Effects stop starting well before a transaction that waits for our locks would check for a deadlock.
	deadlockTimeout := time.Duration(rows.deadlockMS) * time.Millisecond
	t.startLimit = min(batchTime, deadlockTimeout/2)
	if err != nil || rows.count == len(members) {
		return members, err
	}
	return t.classifyMembers(members)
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
func (t *inboxRows) classifyMembers(members []*member) (taken []*member, err error) {
	ids := make([]string, len(members))
	for i, m := range members {
		ids[i] = m.event.ID
	}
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
