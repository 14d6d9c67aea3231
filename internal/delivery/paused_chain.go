package delivery

// A chain without a Settler waits for the resume inside its Timeout. An error would let PoisonQueue take the event, so a wait with a
// deadline ends with a nack and no error. But if outer middleware has passed on a copy, the subscriber never sees that nack, and the
// router acknowledges the message. So such a delivery ends without an error only when the subscriber has shown that it gave the message up.

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/delivery/order"
	"github.com/millrace-go/millrace/internal/transport"
)

// redeliveryTime is how long after the resume a subscriber may take to deliver a nacked message again.
const redeliveryTime = 5 * time.Second

const wasPaused = "the consumer was paused"

var errNackUnseen = fmt.Errorf("middleware: %w: the message was nacked and has had no effect, so deliver it again: "+
	"if its consumer was paused, check that middleware before Dedup passes on the router's message and not a copy", inbox.ErrInfrastructure)

// nackedRecord is the key of Effect.awaited. A duplicate elsewhere in the topic is no redelivery.
type nackedRecord struct {
	consumer, id string
	partition    int32
	offset       int64
}

func (d *Delivery) nackedRecord() nackedRecord {
	return nackedRecord{d.event.Consumer, d.event.ID, d.event.Delivery.Partition, d.event.Delivery.Offset}
}

// AwaitResume makes a delivery that no Settler has admitted wait while its consumer is paused. If ended is true, return err and make
// no attempt.
//
// It does not wait if the message would never come again.
func (f *Effect) AwaitResume(d *Delivery) (ended bool, err error) {
	consumer := d.event.Consumer
	if d.event.Replayed || d.admitted == consumer {
		return false, nil
	}
	if f.missesNacks.Load() && answered(d.Message.Nacked()) { // an outer Retry has not accepted the error
		return true, errNackUnseen
	}
	// Such an attempt fails before its handler, and handOver could not tell whether the subscriber gives the message up.
	if (d.badID != nil || errors.Is(d.ctx.Err(), context.Canceled)) && !seesEveryNack(d.ctx) {
		return false, nil
	}
	if release, ok := f.awaited.Load(d.nackedRecord()); ok {
		(*release.(*context.CancelFunc))()
	}
	if !f.pauseHolds(d) {
		return false, nil
	}
	deadline, limited := d.ctx.Deadline()
	if !limited {
		if f.pauses.Wait(d.ctx, event.Stopping(d.ctx), f.DB, consumer) {
			return false, nil
		}
		return true, d.Redeliver(wasPaused)
	}
	// The other half is for handOver, because a context no longer shows a shutdown after its deadline.
	half, cancel := context.WithTimeout(d.ctx, time.Until(deadline)/2)
	defer cancel()
	f.pauses.Wait(half, event.Stopping(d.ctx), f.DB, consumer)
	return true, f.handOver(d)
}

// pauseHolds reports whether the consumer is paused, and its chain can wait.
func (f *Effect) pauseHolds(d *Delivery) bool {
	if !f.pauses.Paused(d.ctx, event.Stopping(d.ctx), f.DB, d.event.Consumer) {
		f.ignoresPause.Store(false)
		return false
	}
	obstacle := f.around
	if answered(d.Message.Acked()) {
		obstacle = order.InstantAck
	}
	if obstacle != 0 && !f.ignoresPause.Swap(true) {
		f.Logger.Error("The pause cannot hold, so the consumer continues", obstacle.Misplaced(), logFields(d.event, nil))
	}
	return obstacle == 0
}

// handOver nacks the message. It returns nil when the event arrives again, or the subscriber cancels the message's context.
func (f *Effect) handOver(d *Delivery) error {
	held, release := context.WithCancel(context.WithoutCancel(d.ctx))
	defer release()
	key := d.nackedRecord()
	if earlier, ok := f.awaited.Swap(key, &release); ok {
		(*earlier.(*context.CancelFunc))()
	}
	defer f.awaited.CompareAndDelete(key, &release)
	if err := d.Redeliver(wasPaused); err != nil || seesEveryNack(d.ctx) {
		return err
	}
	ctx := d.ctx
	defer context.AfterFunc(ctx, func() {
		if errors.Is(ctx.Err(), context.Canceled) {
			release()
		}
	})()
	f.pauses.Wait(held, event.Stopping(ctx), f.DB, key.consumer)
	select {
	case <-held.Done():
		return nil
	case <-time.After(redeliveryTime):
		if !f.missesNacks.Swap(true) { // PoisonQueue would hide the error
			f.Logger.Error("A paused event was not delivered again", errNackUnseen, logFields(d.event, nil))
		}
		return errNackUnseen
	}
}

// seesEveryNack reports whether the subscriber is one of Millrace's, whose own message nack finds in the context.
func seesEveryNack(ctx context.Context) bool {
	return transport.KeyPositionOf(ctx) != nil || messageStateOf(ctx) != nil
}
