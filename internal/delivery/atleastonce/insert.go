package atleastonce

// This file has the INSERT for the rows of new events whose ack counts. rows.go decides when it runs, and which rows share it.

import (
	"context"
	_ "embed"
	"math/bits"
	"sync/atomic"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/columns"
	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/process/nudge"
)

//go:embed sql/insert_handled.sql
var insertHandledSQL string

// Between these two sizes of a new inbox, noteGrowth asks for fresh statistics. Below 256 rows, a plan that reads the whole table is
// cheap. From 8,192 rows on, PostgreSQL uses the index.
const fewRows, manyRows = 1 << 8, 1 << 13

// inserter runs the INSERT for the rows of handled events, which all have one topic. It is safe for concurrent use.
type inserter struct {
	table    inboxTable
	consumer string
	grown    chan<- struct{} // Config.Grown
	stored   atomic.Int64    // counts the rows that were inserted since the start
}

// owedRow is the row of an event that the router has acknowledged.
type owedRow struct {
	id          string
	delivery    event.Delivery
	located     bool // delivery has a partition and an offset
	payloadHash []byte
	attempts    int
	poisoned    bool // as in the event's memo
}

func rowOf(d *delivery.Delivery, id *rowID, poisoned bool) owedRow {
	e := d.Event()
	return owedRow{id: e.ID, delivery: e.Delivery, located: e.HasDelivery, payloadHash: id.payloadHash(), attempts: d.AttemptNumber(), poisoned: poisoned}
}

// insert writes all rows or none. It returns their ids, or no ids and no error if the inbox has one of them already.
func (n *inserter) insert(ctx context.Context, rows []owedRow) (ids []string, err error) {
	ctx, cancel := postgres.Settling(ctx)
	defer cancel()
	arrays, attempts := columns.For(len(rows)), make([]int64, len(rows))
	poisoned := pq.StringArray{}
	for i, row := range rows {
		arrays.Place(i, row.id, row.delivery, row.located)
		arrays.PayloadHashes[i] = row.payloadHash
		attempts[i] = int64(row.attempts)
		if row.poisoned {
			poisoned = append(poisoned, row.id)
		}
	}
	// The statement sets these two limits on the server: for a transaction that stays idle, and for the wait for a lock.
	idleLimit := postgres.Milliseconds(postgres.SettleTimeout)
	lockLimit := postgres.Milliseconds(postgres.SettleTimeout / 2)
	inserted, err := postgres.Affected(postgres.Exec(ctx, n.table.db, n.table.statement(insertHandledSQL),
		idleLimit, lockLimit, n.consumer, rows[0].delivery.Topic,
		arrays.IDs, arrays.Partitions, arrays.Offsets, arrays.Times, arrays.PayloadHashes, pq.Int64Array(attempts), poisoned))
	err = postgres.Confirmed(ctx, err) // a success does not count if ctx has ended, because the standby may lack the rows
	switch {
	case err == nil && inserted > 0:
		n.noteGrowth(inserted)
		return arrays.IDs, nil
	case err == nil, postgres.State(err) == postgres.UniqueViolation:
		return nil, nil
	}
	return nil, failure.Infrastructure("store the row of a handled event", err)
}

// noteGrowth asks for fresh statistics when this process has stored 256, 512, and so on up to 8,192 rows. A connection keeps the plan that
// it has made for an empty inbox, and that plan reads the whole table for each id of a shared statement. New statistics replace the plan.
func (n *inserter) noteGrowth(rows int64) {
	stored := n.stored.Add(rows)
	before := stored - rows
	passedPowerOfTwo := bits.Len64(uint64(before)) < bits.Len64(uint64(stored))
	if passedPowerOfTwo && stored >= fewRows && before < manyRows {
		nudge.Send(n.grown)
	}
}
