package atleastonce

// The inbox row follows the router's ack, and the subscriber gets its ack only when that row is stored. An INSERT for
// each event would be slow, so rows wait briefly to share one (package gather). Meanwhile the message steps aside: it stays unanswered,
// but lets the next event of its key run.
//
// The rows of a key commit in order. So a kill repeats only the latest events of a key, and the key ends with its newest event.

import (
	"context"
	"database/sql"
	"errors"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/delivery/gather"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/process/outage"
)

// rowTime is how long a row waits for those of later events.
const rowTime = 50 * time.Millisecond

// noLingering turns lingering off. A row's deadline counts from its ack, so the row is never overdue when it joins.
const noLingering = 0

var errNoRow = errors.New("the inbox has neither taken the row nor has it: look for a trigger or a policy on that table")

var rowsFail = outage.Lines{
	Begins: "A handler has succeeded, but its inbox row cannot be written; trying again",
	Lasts:  "The inbox row of a handler that has succeeded still cannot be written",
	Ends:   "Inbox rows can be written again",
}

// rowWriter stores the rows of one subscription's handled events. It is safe for concurrent use.
type rowWriter struct {
	inserter *inserter
	asker    *asker
	table    inboxTable
	outage   *delivery.Outage

	shared    *gather.Gatherer[owedRow] // combines rows into one INSERT
	allowance allowance
	unstored  outage.Log // limits the lines about failed writes
}

func newRowWriter(inserter *inserter, asker *asker, databaseOutage *delivery.Outage) *rowWriter {
	w := &rowWriter{inserter: inserter, asker: asker, table: inserter.table, outage: databaseOutage}
	w.shared = gather.New(w.insertTogether, noLingering)
	return w
}

// store stores the row of a new event, after the rows of its key's earlier events. It tries the shared statement first, and then one of
// its own, which it repeats until the delivery ends or gone is closed. The event's next delivery then repeats only the write.
//
// It calls done before the key's next event learns of the row, so that the hooks of a key run in order.
func (w *rowWriter) store(d *delivery.Delivery, id *rowID, poisoned bool, place keyPlace, gone <-chan struct{}, done func()) (err error) {
	written := false
	if m := w.join(d, rowOf(d, id, poisoned), place); m != nil {
		defer func() { m.Finish(err == nil) }() // the key's next event waits for this result
		partition := d.Event().Delivery.Partition
		mayStepAside, writeNow := w.allowance.take(partition)
		if writeNow {
			m.Hurry()
		}
		if mayStepAside {
			defer w.allowance.give(partition)
			ask := w.asker.askAhead(d, place) // this goroutine has nothing else to do while it waits for its row
			place.stepAside(m)
			ask()
		}
		written = m.Written(d.Context())
	}
	if !place.awaitPrevious(d.Context()) { // the key's previous event has not got its row, and must be delivered again first
		return delivery.ErrOutOfOrder
	}
	waits := false
	if !written {
		err = w.retry(d, gone, func() (err error) {
			waits, err = w.insertAlone(d, id, poisoned)
			return err
		})
	}
	// If the event has a parked or blocked row, a refill has added that meanwhile. The inbox then delivers the event again. That
	// delivery learns from the memo that the handler has run, and only marks the row as done.
	if err == nil && !waits {
		done()
	}
	return err
}

// join adds the row to the next shared statement. The row waits up to rowTime, unless no further event can follow. join returns nil if
// the row needs a statement of its own.
func (w *rowWriter) join(d *delivery.Delivery, row owedRow, place keyPlace) *gather.Member[owedRow] {
	due := time.Now()
	if !place.askToStepAside(d.Message) {
		return nil
	}
	if place.mayFollow() {
		due = due.Add(rowTime)
	}
	return w.shared.Join(d.Context(), row.id, row, place.previous, due)
}

// insertTogether runs the shared statement for the Gatherer, and returns the ids of the rows that it has written.
func (w *rowWriter) insertTogether(ctx context.Context, rows []owedRow) (written []string) {
	written, err := w.inserter.insert(ctx, rows)
	if err != nil { // if the cause lasts, each row's own statement meets and reports it
		w.table.logger.Debug("Inbox rows could not share a statement", watermill.LogFields{"events": len(rows), "error": delivery.Describe(err)})
	}
	return written
}

// insertAlone inserts the event's row with a statement of its own, unless the event has one. waits means that it has a parked or blocked one.
func (w *rowWriter) insertAlone(d *delivery.Delivery, id *rowID, poisoned bool) (waits bool, err error) {
	permit := d.TakeStatementPermit()
	defer permit.Give()
	// The loop runs a second time if findOwnRow has given the event its spare id.
	triedID := ""
	for triedID != d.Event().ID {
		triedID = d.Event().ID
		written, err := w.inserter.insert(d.Context(), []owedRow{rowOf(d, id, poisoned)})
		if err != nil || len(written) > 0 {
			return false, err
		}
		if own, err := id.findOwnRow(); err != nil || own.found {
			return own.waits, err
		}
	}
	return false, errNoRow
}

// finish marks the row of a parked or returned event as done, which also releases the next event of its key. It repeats the write
// after an outage, but not if the inbox refuses the event.
func (w *rowWriter) finish(d *delivery.Delivery, poisoned bool, place keyPlace, gone <-chan struct{}) (outcome inbox.Outcome, inboxErr error) {
	if !place.awaitPrevious(d.Context()) {
		return 0, delivery.ErrOutOfOrder
	}
	err := w.retry(d, gone, func() error {
		ctx, end := postgres.Outlast(d.Context(), postgres.LastWords) // the handler has succeeded, so the write may delay a shutdown by 2 s
		defer end()
		outcome, inboxErr = w.table.once(ctx, d.Current(), func(ctx context.Context, tx *sql.Tx) error {
			if !poisoned {
				return nil
			}
			return w.table.store.MarkPoisoned(ctx, tx, d.Event())
		})
		isRefused := errors.Is(inboxErr, inbox.ErrBlocked) || errors.Is(inboxErr, inbox.ErrPayloadMismatch) ||
			errors.Is(inboxErr, inbox.ErrOriginalPoisoned)
		if isRefused {
			return nil // ends the repeats; finish still returns inboxErr
		}
		return inboxErr
	})
	if err != nil {
		return 0, err
	}
	return outcome, inboxErr
}

// retry repeats a write until it succeeds or the delivery ends, because a missing row can mean a second run of the handler.
func (w *rowWriter) retry(d *delivery.Delivery, gone <-chan struct{}, write func() error) error {
	logger := w.table.logger
	for failures := 0; ; failures++ {
		err := write()
		if err == nil {
			if failures > 0 {
				w.unstored.Ended(logger, rowsFail, nil)
			}
			return nil
		}
		w.outage.Notice(err)
		if failures > 0 { // a single failure, such as a lost connection, is not worth a log line
			w.unstored.Failed(logger, rowsFail, delivery.Loggable(err), d.LogFields(nil))
		}
		select {
		case <-time.After(backoff.Doubled(failures, 10*time.Millisecond, delivery.OutagePause)):
			continue
		case <-d.Context().Done():
		case <-gone: // the source of the message has ended
		}
		return errors.Join(delivery.ErrStopping, err)
	}
}
