package inbox

import (
	"context"
	"database/sql"
	_ "embed"
	"slices"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/consumer/columns"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	//go:embed sql/mark_batch.sql
	markBatchSQL string
	//go:embed sql/mark_skips.sql
	markSkipsSQL string
)

// insertion is the statement that inserts the rows of one consumer's events, except for events that have a row or a blocked key. It also
// sets the transaction's time limits.
type insertion struct {
	events   []*Event
	args     []any // of mark_batch.sql
	inserted inserted
}

// inserted is the result of mark_batch.sql.
type inserted struct {
	count      int    // the number of inserted rows
	xid        string // the transaction's id
	deadlockMS int64  // the session's deadlock_timeout
}

// newInsertion returns a statement that waits for a lock for limits.LockTimeout. Later statements then wait for at most effectLockMS.
func newInsertion(events []*Event, limits Limits, effectLockMS int64) *insertion {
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
	return &insertion{events: events, args: args}
}

// results returns the places for the row of mark_batch.sql.
func (in *insertion) results() []any {
	ignoredSettings := new(string) // the statement changes settings by selecting them, which makes a column
	return []any{&in.inserted.count, &in.inserted.xid, &in.inserted.deadlockMS, ignoredSettings}
}

func (in *insertion) hasSkips() bool {
	return slices.ContainsFunc(in.events, func(e *Event) bool { return e.PresumedSkip != nil })
}

// run runs the statement, and sets inserted.
func (in *insertion) run(ctx context.Context, tx *sql.Tx, s *Store) error {
	if in.hasSkips() {
		return s.insertWithSkips(ctx, tx, in.events, in.args, in.results())
	}
	return tx.QueryRowContext(ctx, s.SQL(markBatchSQL), in.args...).Scan(in.results()...)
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
