package atleastonce

// This file takes one message through the parts of its Subscription. deliver stands around the core's steps, and the core calls Attempt
// and Stored from inside them. A visit must keep three things right, because the event has no row while its handler runs:
//   - The event's memo remembers a success or a nack for the next delivery, and makes a duplicate wait (memo.go).
//   - The lookahead has the waiting events that are known to be new. Forget it whenever a key may have become blocked, or another event
//     may have got a row (lookahead.go).
//   - The rows of a key commit in order. So wait for the previous one before the event gets a row in any other way (key_place.go).

import (
	"errors"
	"fmt"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/inbox"
)

// errRowAppeared means that a row with the event's id was inserted during the delivery. The message is delivered again, and that
// delivery finds out whether the row is this event's. The error wraps ErrStopping, so it is neither logged nor counted as a failure.
var errRowAppeared = fmt.Errorf("an inbox row with the event's id has appeared: %w", delivery.ErrStopping)

// visit is one delivery of a message, and its delivery.Way.
type visit struct {
	delivery.Direct

	subscription *Subscription
	d            delivery.Delivery
	link         link // to the router

	// deliver sets these before the attempts.
	place keyPlace // its place in the queue of its key
	id    rowID    // chooses the id of its row: a spare id, if another event has taken its own
	skips bool     // the event has none of the consumer's types
	memo  *memo

	// The attempts and Stored set these.
	owesRow  bool // the router has acked a new event, and deliver must still store its row
	recorded bool // the inbox has the event's result
	nacked   bool // the router's nack was passed on to the subscriber
}

func newVisit(s *Subscription, msg *message.Message, to link) *visit {
	v := &visit{subscription: s, d: delivery.New(msg), link: to}
	v.d.Way, v.d.Stop = v, to.stop
	return v
}

// deliver finds the place and the row id of the identified event. It ends with deliverAlone, unless the event is a skip that shares a statement.
func (v *visit) deliver(d *delivery.Delivery) error {
	if v.subscription.config.KeyQueues && !d.Event().Replayed {
		v.place = placeOf(d.Context())
	}
	// All partitions run at once, and many messages may have stepped aside. Without a limit, they could use up the server's connections.
	d.StatementPermits = v.place.statementPermits()
	v.id.choose(d, &v.subscription.table)
	if v.skips = v.subscription.config.Routes.Skips(d); v.skips {
		d.OtherRowID = v.id.uuid // the row has this id if the consumer wrote it before it had NoTransaction
		return v.subscription.core.GatherOr(d, v.deliverAlone)
	}
	if err := delivery.AwaitSkips(d.Context()); err != nil {
		return err
	}
	return v.deliverAlone(d)
}

// deliverAlone lets the core admit, attempt and settle the event, and then stores the row of a handled one.
func (v *visit) deliverAlone(d *delivery.Delivery) error {
	if !v.takeMemo(d.Event().Replayed) {
		return delivery.ErrStopping
	}
	defer v.putBackMemo()
	v.chooseIDForCrashNote()
	err := v.subscription.core.DeliverAlone(d)
	switch {
	case err != nil, v.recorded, v.nacked: // the event is delivered again or has its row, so there is nothing to store
		return err
	case v.owesRow:
		return v.subscription.rows.store(d, &v.id, v.memo.poisoned, v.place, v.link.gone, func() { v.reportDone(inbox.Applied) })
	case v.id.wasFree: // the core could not store the event, because a row with its id exists now; that row may be another event's
		return errRowAppeared
	}
	return nil
}

// takeMemo takes the event's memo. If a duplicate is being delivered, takeMemo waits for that first. It returns false if a stop ends the wait.
func (v *visit) takeMemo(fromInbox bool) bool {
	ctx := v.d.Context()
	for {
		var putBack <-chan struct{}
		if v.memo, putBack = v.subscription.memos.take(v.id.key); v.memo != nil {
			break
		}
		// The duplicate may only be waiting for its row, so have the key's rows written now. If that fails, the attempt finds it out.
		v.place.awaitPrevious(ctx)
		select {
		case <-putBack:
			continue
		case <-ctx.Done():
		case <-event.Stopping(ctx):
		case <-v.link.stop:
		}
		return false
	}
	v.subscription.runs.resume(&v.memo.run)
	if fromInbox {
		v.subscription.lookahead.forget() // the inbox delivers events, so a replay or a refill may have blocked keys
		v.memo.doubtSuccess(v.d.Row().Again)
	}
	v.id.recallSpareID(v.memo.spareID)
	return true
}

// putBackMemo undoes takeMemo. The memo goes back last, because a duplicate may continue at that moment.
func (v *visit) putBackMemo() {
	v.subscription.lookahead.remove(v.d.Event().ID) // the event may have a row now, so a duplicate of it must ask the inbox
	v.memo.spareID = v.id.spareID
	keep := !v.recorded && v.memo.hasProgress()
	v.subscription.runs.suspend(&v.memo.run, keep)
	v.subscription.memos.putBack(v.memo, keep)
}

// chooseIDForCrashNote finds out early whether the event needs a spare id, if it will get a crash note. Under an id that another event
// has taken, the crash guard would take the event for a duplicate, and count none of its crashes.
func (v *visit) chooseIDForCrashNote() {
	d := &v.d
	if mayHaveRow(d) || !v.subscription.core.WantsCrashNote(d) {
		return
	}
	if v.subscription.config.Outage.Wait(d.Context()) != nil { // the delivery is stopping
		return
	}
	permit := d.TakeStatementPermit()
	defer permit.Give()
	if _, err := v.id.findOwnRow(); err != nil { // the attempt asks again, and reports the error
		v.subscription.table.logger.Debug("Cannot look up an event's id", d.LogFields(watermill.LogFields{"error": delivery.Describe(err)}))
	}
}

// Attempt implements delivery.Way: it asks the inbox, and runs the handler. The row of a new event is stored later, by deliver, so that
// the wait for that row holds no permit.
func (v *visit) Attempt(d *delivery.Delivery, effect *delivery.Effect) (_ delivery.Result, err error) {
	defer func() {
		// The core may now give the failed event a row, so the key's earlier events must have their rows first. Otherwise a kill
		// would have them delivered again after this event.
		if err != nil && !v.place.awaitPrevious(d.Context()) {
			err = delivery.ErrOutOfOrder
		}
	}()
	const requireID = false // a record without an event_id is handled too
	if err := d.Refusal(requireID); err != nil {
		return delivery.Result{}, err
	}
	needed, err := v.subscription.asker.needsWork(d, &v.id, v.place, v.memo.handled)
	_, isCorrection := header.CorrectionOf(d.Event().Headers)
	if needed && isCorrection && err == nil {
		needed, err = v.subscription.asker.needsCorrection(d, v.place)
	}
	if err != nil {
		return delivery.Result{}, err
	}
	if !needed {
		return v.reportDone(inbox.Duplicate), nil
	}
	if v.skips {
		return v.skip(effect)
	}
	// The handler may have no time limit, and outlast the claim of a parked event.
	stopRenewing := inbox.ClaimOf(d.Context()).Keep(d.Context())
	defer stopRenewing()
	if !v.memo.handled { // otherwise the handler has succeeded earlier, and only the row is missing
		if setAside, err := v.runHandler(); err != nil {
			return v.failed(err, setAside)
		}
		v.memo.handled = true
	}
	v.owesRow = !mayHaveRow(d) && !isCorrection
	if v.owesRow {
		return delivery.Result{Ending: delivery.Applied}, nil
	}
	// The event has a row already, as a parked event or a dead letter, or it must close its original's row. Both need a transaction.
	outcome, err := v.subscription.rows.finish(d, v.memo.poisoned, v.place, v.link.gone)
	if err != nil {
		return delivery.Result{}, err
	}
	if isCorrection {
		v.subscription.lookahead.forget() // the original may be among the events that were found to be new
	}
	return v.reportDone(outcome), nil
}

// runHandler gives the event to the router. It returns nil if the router's ack counts. setAside means that an operator has asked to make
// the event a dead letter.
func (v *visit) runHandler() (setAside bool, err error) {
	d, parks := &v.d, v.subscription.config.Parks
	sent := forRouter(d, v.memo.nacked)
	v.subscription.runs.begin(&v.memo.run, d, v.id.payloadHash()) // so that operators see the event if it gets stuck
	v.memo.poisoned, err = v.subscription.router.run(d, sent, v.link)
	if !parks && !errors.Is(err, delivery.ErrStopping) && delivery.IsClosed(sent.Nacked()) {
		v.memo.nacked = sent
	}
	holdsUp := err != nil && !parks && !delivery.IsStop(d.Context(), err) // a consumer that parks is not stuck after a nack
	return v.subscription.runs.end(&v.memo.run, err, holdsUp), err
}

// failed ends an attempt whose handler has failed with err. Either the core deals with the failure, or the subscriber gets the nack.
func (v *visit) failed(err error, setAside bool) (delivery.Result, error) {
	if forCore := v.subscription.nacks.errorForCore(&v.d, err, setAside); forCore != nil {
		return delivery.Result{EndsRound: endsRound(err, setAside)}, forCore
	}
	v.nacked = true
	v.subscription.nacks.passOn(&v.d, err)
	return delivery.Result{Ending: delivery.Nacked, Futile: true}, nil
}

// reportDone calls the hooks for an event whose row is done, and returns the attempt's Result.
func (v *visit) reportDone(outcome inbox.Outcome) delivery.Result {
	v.recorded = true
	v.subscription.config.Effect.Report(&v.d, outcome, nil)
	if outcome == inbox.Duplicate {
		return delivery.Result{Ending: delivery.Duplicate}
	}
	return delivery.Result{Ending: delivery.Applied}
}

// Stored implements delivery.Way.
func (v *visit) Stored(d *delivery.Delivery, settler *delivery.Settler, as inbox.Disposition) {
	v.recorded = true
	v.subscription.lookahead.forget() // the stored event may block its key
	settler.CallOnDisposed(d, as)
}
