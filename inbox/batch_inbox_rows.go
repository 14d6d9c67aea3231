package inbox

import (
	"context"
	"crypto/sha256"
	"database/sql"
	_ "embed"
	"fmt"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/columns"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	//go:embed sql/mark_batch.sql
	markBatchSQL string
	//go:embed sql/taken_batch.sql
	takenBatchSQL string
	//go:embed sql/duplicates_batch.sql
	duplicatesBatchSQL string
)

// take inserts the inbox rows and returns the members that got one. It sets the outcome or error of the other members.
func (t *sharedTx) take(members []*member) (taken []*member, err error) {
	n, effectLock := len(members), batchTime.Milliseconds()
	ids, c, topics, attempts := make([]string, n), columns.For(n), make(pq.StringArray, n), make(pq.Int64Array, n)
	for i, m := range members {
		e := &m.event
		c.Set(i, e.ID, e.Delivery, e.HasDelivery, e.Payload)
		ids[i], topics[i], attempts[i] = e.ID, e.Delivery.Topic, int64(e.attempts())
		effectLock = min(effectLock, t.limits.effectLock(m.due))
	}
	var inserted int
	var deadlockMS int64
	err = t.tx.QueryRowContext(t.ctx, t.store.query(markBatchSQL),
		postgres.Milliseconds(t.limits.IdleTimeout), postgres.Milliseconds(min(t.limits.LockTimeout, batchLockTimeout)), members[0].event.Consumer,
		c.IDs, attempts, topics, c.Partitions, c.Offsets, c.Times, c.PayloadHashes, c.KeyHashes, effectLock, n > 1).
		Scan(&inserted, &t.xid, &deadlockMS, new(string))
	t.startFor = min(batchTime, time.Duration(deadlockMS)*time.Millisecond/2)
	if err != nil || inserted == n {
		return members, err
	}
	return t.tell(members, ids)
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
