package middleware

// Usually a DeadLetter waits while an operator has paused the consumer. But a chain may have a Dedup and no DeadLetter with DB.
// The Dedup must then wait itself, and this file does that.
//
// The difficulty is a Timeout middleware in front of the Dedup, whose deadline ends the wait. The Dedup cannot return an error then,
// because a PoisonQueue would take the event. So it nacks the message and returns nil, and the next delivery continues the wait.
//
// That is not always safe either. If outer middleware has passed on a copy of the message, the subscriber never sees the nack, and the
// router acks the original after nil. So the Dedup returns nil only once the subscriber has shown that it has seen the nack.

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/pause"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/delivery/order"
	"github.com/millrace-go/millrace/internal/inbox"
)

// redeliveryTime is how long after the resume a subscriber may take to deliver a nacked message again.
const redeliveryTime = 5 * time.Second

const wasPaused = "the consumer was paused"

var errNackUnseen = fmt.Errorf("middleware: %w: the message was nacked and has had no effect, so deliver it again: "+
	"if its consumer was paused, check that middleware before Dedup passes on the router's message and not a copy", inbox.ErrInfrastructure)

// pauseWait is the wait of one handler's Dedup. It is safe for concurrent use.
type pauseWait struct {
	db     *sql.DB
	pauses *pause.Watch // knows which consumers an operator has paused
	logger watermill.LoggerAdapter

	ignoresPause atomic.Bool // the log already says that the current pause cannot hold
	awaited      sync.Map    // for each nackedRecord, the *context.CancelFunc that ends its wait in nackAndConfirm
	missesNacks  atomic.Bool // a nacked message was not delivered again
}

// nackedRecord identifies a record whose redelivery nackAndConfirm waits for. It includes the offset, because a duplicate elsewhere in the
// topic would not show that the subscriber has seen the nack.
type nackedRecord struct {
	consumer, id string
	partition    int32
	offset       int64
}

func recordOf(d *delivery.Delivery) nackedRecord {
	e := d.Event()
	return nackedRecord{e.Consumer, e.ID, e.Delivery.Partition, e.Delivery.Offset}
}

// awaitResume makes a delivery that no DeadLetter has admitted wait while its consumer is paused. If ended is true, return err and make
// no attempt. deduplicator is order.Deduplicator if that middleware stands in front, and otherwise 0.
//
// It does not wait if a nacked message would never come again, as behind Watermill's Deduplicator or InstantAck.
func (w *pauseWait) awaitResume(d *delivery.Delivery, deduplicator order.Kind) (ended bool, err error) {
	consumer := d.Event().Consumer
	isPauseChecked := d.Event().Replayed || d.AdmittedFor() == consumer // by the event's claim, or by a DeadLetter
	if isPauseChecked {
		return false, nil
	}
	// nackAndConfirm sets missesNacks when a nack has brought no redelivery. An outer Retry may then repeat the nacked message.
	if w.missesNacks.Load() && delivery.IsClosed(d.Message.Nacked()) {
		return true, errNackUnseen
	}
	// Without an id or with a cancelled context, nackAndConfirm could not tell whether the subscriber has seen its nack. No wait is needed
	// either, because such an attempt fails before its handler.
	cannotConfirm := d.IDError() != nil || errors.Is(d.Context().Err(), context.Canceled)
	if cannotConfirm && !delivery.SeesEveryNack(d.Context()) {
		return false, nil
	}
	// If this is the redelivery that an earlier delivery waits for, let that one return.
	if waiting, ok := w.awaited.Load(recordOf(d)); ok {
		confirm := *waiting.(*context.CancelFunc)
		confirm()
	}
	if !w.pauseHolds(d, deduplicator) {
		return false, nil
	}
	deadline, limited := d.Context().Deadline()
	if !limited {
		resumed := w.pauses.Wait(d.Context(), event.Stopping(d.Context()), w.db, consumer)
		if resumed {
			return false, nil
		}
		return true, d.Redeliver(wasPaused)
	}
	// Wait only half of the time, and leave the rest to nackAndConfirm. That watches for the cancellation of the context, which can no
	// longer be seen once the deadline has passed.
	half, cancel := context.WithTimeout(d.Context(), time.Until(deadline)/2)
	defer cancel()
	w.pauses.Wait(half, event.Stopping(d.Context()), w.db, consumer)
	return true, w.nackAndConfirm(d)
}

// pauseHolds reports whether the consumer is paused, and its chain can wait. The chain cannot wait behind Watermill's Deduplicator, which
// would drop the redelivery, or behind InstantAck, which has acked the message already. That is logged once for each pause.
func (w *pauseWait) pauseHolds(d *delivery.Delivery, deduplicator order.Kind) bool {
	if !w.pauses.Paused(d.Context(), event.Stopping(d.Context()), w.db, d.Event().Consumer) {
		w.ignoresPause.Store(false) // the next pause gets its own log line
		return false
	}
	misplaced := deduplicator // the middleware that prevents a wait, or 0
	if delivery.IsClosed(d.Message.Acked()) {
		misplaced = order.InstantAck
	}
	if misplaced != 0 && !w.ignoresPause.Swap(true) {
		w.logger.Error("The pause cannot hold, so the consumer continues", misplaced.Misplaced(), d.LogFields(nil))
	}
	return misplaced == 0
}

// nackAndConfirm nacks the message, and waits for proof that the subscriber has seen the nack: the record arrives again, or the subscriber
// cancels the message's context. It then returns nil. If there is no proof within redeliveryTime after the pause, it returns errNackUnseen.
func (w *pauseWait) nackAndConfirm(d *delivery.Delivery) error {
	unconfirmed, confirm := context.WithCancel(context.WithoutCancel(d.Context()))
	defer confirm()
	key := recordOf(d)
	// awaited lets the redelivery find confirm. awaitResume calls it there, which ends unconfirmed.
	if earlier, ok := w.awaited.Swap(key, &confirm); ok { // an earlier delivery of the record still waits
		confirmEarlier := *earlier.(*context.CancelFunc)
		confirmEarlier()
	}
	defer w.awaited.CompareAndDelete(key, &confirm)
	if err := d.Redeliver(wasPaused); err != nil || delivery.SeesEveryNack(d.Context()) { // Millrace's own subscribers need no proof
		return err
	}
	ctx := d.Context()
	stopWatching := context.AfterFunc(ctx, func() {
		if errors.Is(ctx.Err(), context.Canceled) {
			confirm()
		}
	})
	defer stopWatching()
	// A subscriber may deliver nothing during the pause, so redeliveryTime starts only after it.
	w.pauses.Wait(unconfirmed, event.Stopping(ctx), w.db, key.consumer)
	select {
	case <-unconfirmed.Done():
		return nil
	case <-time.After(redeliveryTime):
		if !w.missesNacks.Swap(true) { // log it here, because a PoisonQueue would hide the returned error
			w.logger.Error("A paused event was not delivered again", errNackUnseen, d.LogFields(nil))
		}
		return errNackUnseen
	}
}
