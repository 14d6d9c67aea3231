package delivery

// Under NoTransaction, the inbox row follows the router's ack. While a row waits for others, its message steps aside, so the key's next
// event can run. The subscriber gets its ack only when the row is stored.
//
// The rows of a key commit in order. So a kill repeats only the latest events of a key, and the key ends with its newest event.

import (
	"context"
	_ "embed"
	"errors"
	"math/bits"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/lib/pq"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/consumer/columns"
	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/delivery/gather"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/process/outage"
)

//go:embed sql/insert_handled.sql
var insertHandledSQL string

const (
	// rowTime is how long a row waits for those of later events.
	rowTime = 50 * time.Millisecond
	// maxAside is how many events of a partition may wait for their rows while another one is handled.
	maxAside = 99
	// An inbox of fewRows has outgrown a plan that reads it whole. One of manyRows has no such plan any more.
	fewRows, manyRows = 1 << 8, 1 << 13
)

var errNoRow = errors.New("the inbox has neither taken the row nor has it: look for a trigger or a policy on that table")

var rowsFail = outage.Lines{
	Begins: "A handler has succeeded, but its inbox row cannot be written; trying again",
	Lasts:  "The inbox row of a handler that has succeeded still cannot be written",
	Ends:   "Inbox rows can be written again",
}

// owedRow is the row of an event that the router has acknowledged.
type owedRow struct {
	id       string
	delivery event.Delivery
	located  bool
	payload  []byte // its hash
	attempts int
}

func (d *Delivery) owedRow() owedRow {
	return owedRow{d.event.ID, d.event.Delivery, d.event.HasDelivery, d.noTx.memo.key.payload[:], d.failures + 1}
}

// rowAside is a message that waits for its row.
type rowAside struct{ member *gather.Member[owedRow] }

// Hurry does nothing. In a backlog the partition is always full, so each row would get a statement of its own.
func (rowAside) Hurry() {}

// storeRow stores the row of a handled event after those of its key's earlier events. If that fails, the next delivery repeats only
// the write.
func (t *NoTransaction) storeRow(d *Delivery) (err error) {
	n, written := d.noTx, false
	if m := t.join(d); m != nil {
		defer func() { m.Finish(err == nil) }()
		if done, ok := t.memory.stepAside(d); ok {
			defer done()
			n.position.StepAside <- rowAside{m}
		} else {
			m.Hurry()
		}
		written = m.Written(d.ctx)
	}
	if !n.before.Await(d.ctx) {
		return errOutOfOrder
	}
	own := ownRow{}
	if !written {
		if err := t.insist(d, func() error { return t.insertAlone(d, &own) }); err != nil {
			return err
		}
	}
	if !own.waits { // otherwise a refill has added the row, whose delivery finds the memo and skips the handler
		t.finished(d, inbox.Applied)
	}
	return nil
}

// join adds the row to the next statement, which is due at once unless more events may follow. It returns nil if the row must go alone.
func (t *NoTransaction) join(d *Delivery) *gather.Member[owedRow] {
	n, due := d.noTx, time.Now()
	if n.position == nil || !n.position.Claim(d.Message) {
		return nil
	}
	if n.position.Queue.MayFollow() {
		due = due.Add(rowTime)
	}
	return t.rows.Join(d.ctx, d.event.ID, d.owedRow(), n.before, due)
}

// stepAside reports whether the partition's next event may run before this one has its row. If so, call done afterwards.
//
// The crash guard watches only the first events after a start. So at first, few events may lack their rows. After one or two more
// crashes, an event that crashes its process is then among the first.
func (m *memory) stepAside(d *Delivery) (done func(), ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	p := m.partition(d)
	if p.handled++; p.aside >= min(p.handled/(firstNotes/2), maxAside) {
		return nil, false
	}
	p.aside++
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		p.aside--
	}, true
}

// insertTogether is the gather.Write of the rows.
func (t *NoTransaction) insertTogether(ctx context.Context, rows []owedRow) (written []string) {
	written, err := t.insert(ctx, rows)
	if err != nil { // if the cause lasts, each row's own statement meets and reports it
		t.core.effect.Logger.Debug("Inbox rows could not share a statement", watermill.LogFields{"events": len(rows), "error": Describe(err)})
	}
	return written
}

// insertAlone inserts the event's row. If that is there already, insertAlone sets own instead.
func (t *NoTransaction) insertAlone(d *Delivery, own *ownRow) error {
	defer d.takeSpare().give()
	for id := ""; id != d.event.ID; { // once more with a spare id
		id = d.event.ID
		written, err := t.insert(d.ctx, []owedRow{d.owedRow()})
		if err != nil || len(written) > 0 {
			return err
		}
		if *own, err = t.findOwnRow(d); err != nil || own.found {
			return err
		}
	}
	return errNoRow
}

// takeSpare waits until a NoTransaction's delivery may run statements. All partitions run at the same time, and many messages may have
// stepped aside, so a pool without a limit would use up the server's connections. Call give of the result afterwards.
func (d *Delivery) takeSpare() Permits {
	if d.noTx == nil || d.noTx.position == nil {
		return nil
	}
	select {
	case d.noTx.position.Spare <- struct{}{}:
		return d.noTx.position.Spare
	case <-d.ctx.Done():
		return nil
	}
}

// insert returns the ids of all rows, or none if an id is taken.
func (t *NoTransaction) insert(ctx context.Context, rows []owedRow) (ids []string, err error) {
	ctx, cancel := postgres.Settling(ctx)
	defer cancel()
	arrays, attempts := columns.For(len(rows)), make([]int64, len(rows))
	for i, row := range rows {
		arrays.Place(i, row.id, row.delivery, row.located)
		arrays.PayloadHashes[i], attempts[i] = row.payload, int64(row.attempts)
	}
	inserted, err := postgres.Affected(postgres.Exec(ctx, t.config.Effect.DB, t.statement(insertHandledSQL),
		postgres.Milliseconds(postgres.SettleTimeout), postgres.Milliseconds(postgres.SettleTimeout/2), t.config.Name, rows[0].delivery.Topic,
		arrays.IDs, arrays.Partitions, arrays.Offsets, arrays.Times, arrays.PayloadHashes, pq.Int64Array(attempts)))
	switch err = postgres.Confirmed(ctx, err); {
	case err == nil && inserted > 0:
		t.noteGrowth(inserted)
		return arrays.IDs, nil
	case err == nil, postgres.State(err) == postgres.UniqueViolation:
		return nil, nil
	}
	return nil, failure.Infrastructure("store the row of a handled event", err)
}

// noteGrowth asks for fresh statistics each time the first rows have doubled. A session keeps the plan that it has made for an empty inbox,
// and that plan reads the whole table for each id of a shared statement.
func (t *NoTransaction) noteGrowth(rows int64) {
	stored := t.stored.Add(rows)
	if before := stored - rows; stored >= fewRows && before < manyRows && bits.Len64(uint64(before)) < bits.Len64(uint64(stored)) {
		select {
		case t.config.Grown <- struct{}{}:
		default:
		}
	}
}

// finishRow lets the inbox finish an event that may have a row, and release the next event of its key.
func (t *NoTransaction) finishRow(d *Delivery) (outcome inbox.Outcome, refused error) {
	err := t.insist(d, func() error {
		ctx, end := postgres.Outlast(d.ctx, postgres.LastWords)
		defer end()
		if outcome, refused = t.once(ctx, d, nil); errors.Is(refused, inbox.ErrBlocked) || errors.Is(refused, inbox.ErrPayloadMismatch) {
			return nil
		}
		return refused
	})
	if err != nil {
		return 0, err
	}
	return outcome, refused
}

// insist repeats a write until it succeeds or the delivery ends, because a missing row can mean a second run of the handler.
func (t *NoTransaction) insist(d *Delivery, write func() error) error {
	logger := t.core.effect.Logger
	for failures := 0; ; failures++ {
		err := write()
		if err == nil {
			if failures > 0 {
				t.unstored.Ended(logger, rowsFail, nil)
			}
			return nil
		}
		t.config.Outage.Notice(err)
		if failures > 0 { // one lost connection needs no person
			t.unstored.Failed(logger, rowsFail, loggable(err), logFields(d.event, nil))
		}
		select {
		case <-time.After(backoff.Doubled(failures, 10*time.Millisecond, outagePause)):
			continue
		case <-d.ctx.Done():
		case <-d.noTx.gone:
		}
		return errors.Join(errStopping, err)
	}
}
