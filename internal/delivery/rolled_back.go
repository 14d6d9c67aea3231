package delivery

// The events that a failed handler has published are rolled back with its writes. This file counts them for the log and the inbox row,
// because a handler that reports its failure with an event would otherwise lose that event in silence.

import (
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/inbox"
)

// publishedCounter returns the counter for the runs of the handler.
func (d *Delivery) publishedCounter() *atomic.Int64 {
	if d.lastPublished == nil {
		return new(atomic.Int64)
	}
	return d.lastPublished
}

// rolledBack returns how many events the last run of a failed delivery has published.
func (d *Delivery) rolledBack() int {
	if d.lastPublished == nil {
		return 0
	}
	return int(d.lastPublished.Load())
}

// withRolledBack adds that number to the fields of a line about a failed event.
func (d *Delivery) withRolledBack(fields watermill.LogFields) watermill.LogFields {
	if d.rolledBack() == 0 {
		return fields
	}
	return fields.Add(watermill.LogFields{"rolled_back_events": d.rolledBack()})
}

// forRow adds that number to the failure that the inbox stores.
func (d *Delivery) forRow(failure inbox.Death) inbox.Death {
	if failure.Stack == roster.NoHandler { // statements compare the column with this mark
		return failure
	}
	return failure.WithRolledBack(d.rolledBack())
}
