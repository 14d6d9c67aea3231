package middleware

import (
	"errors"
	"fmt"
	"runtime/debug"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/backoff"
	"github.com/millrace-go/millrace/internal/guard"
	"github.com/millrace-go/millrace/internal/hiding"
	"github.com/millrace-go/millrace/internal/packed"
	"github.com/millrace-go/millrace/middleware/internal/stock"
)

// ErrOrder means that middleware is in a place where it loses events or doubles effects. The text names the middleware and says
// where it belongs. CheckOrder returns it before the router runs. Dedup logs it with a handler's first events. After a failed
// attempt, Dedup may return it or store it with a dead letter: see docs/guides/move-from-watermill.md#order-of-middleware.
var ErrOrder = stock.ErrOrder

// CheckOrder returns ErrOrder for each unsafe middleware in a chain, with its place. Pass the chain outermost first, as to
// AddMiddleware: the router's middleware, then the handler's.
//
// It refuses Watermill's Deduplicator and InstantAck anywhere, and Retry, PoisonQueue and DeadLetter after Dedup. It does not
// recognise middleware that you wrapped in a function of your own. Call it although Dedup checks the order at run time: Dedup misses
// some unsafe orders, for example if a middleware starts a goroutine.
//
// It accepts IgnoreErrors and Duplicator after Dedup, but logs them to standard error.
func CheckOrder(chain ...message.HandlerMiddleware) error {
	var errs []error
	unsafe := stock.Deduplicator | stock.InstantAck
	for i, m := range chain {
		switch kind := stock.Of(m); {
		case m == nil:
			errs = append(errs, fmt.Errorf("middleware %d of %d is nil", i+1, len(chain)))
		case kind == stock.Dedup:
			unsafe |= stock.Retry | stock.PoisonQueue | stock.DeadLetter
			if err := hiding.Check(chain[i+1:]...); err != nil {
				guard.OrStandardError(nil).Error(hiding.Warning, fmt.Errorf("%w: %w", ErrOrder, err), nil)
			}
		case kind&unsafe != 0:
			errs = append(errs, fmt.Errorf("middleware %d of %d: %w", i+1, len(chain), kind.Misplaced()))
		}
	}
	return errors.Join(errs...)
}

// lastDelivery keeps a failed message from returning to a Deduplicator, which would acknowledge its next delivery unseen.
func (d Dedup) lastDelivery(store *inbox.Store, once message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) (_ []*message.Message, err error) {
		returned := false
		defer func() {
			if returned && err == nil {
				return
			}
			select {
			case <-msg.Acked():
				// Subscribers end the context with the ack. The cause is kept as text, because a router does not log context.Canceled.
				if returned && msg.Context().Err() != nil {
					err = fmt.Errorf("middleware: %w: %s", stock.InstantAck.Misplaced(), describe(err))
				}
				return
			default:
			}
			switch {
			case returned && stock.DropsNextAttempt(msg.Context(), inbox.IsInfrastructure(err)):
				err = d.settle(store, once, msg, err)
			case !returned && stock.DropsAfterPanic(msg.Context()):
				err = d.settle(store, once, msg, &PanicError{Value: recover(), Stack: debug.Stack()})
			}
		}()
		_, err = once(msg)
		returned = true
		return nil, err
	}
}

// settle repeats a failed delivery in place, until the event takes effect or is a dead letter.
func (d Dedup) settle(store *inbox.Store, once message.HandlerFunc, msg *message.Message, failure error) error {
	attempts := Retry{}.Middleware(Recoverer(once))
	explained := func(msg *message.Message) ([]*message.Message, error) {
		produced, err := attempts(msg)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", stock.Deduplicator.Misplaced(), err)
		}
		return produced, nil
	}
	dead := DeadLetter{DB: d.DB, Schema: d.Schema, Consumer: d.Consumer, neverParks: true}
	dead.setDefaults()
	_, err := insist(func(msg *message.Message) ([]*message.Message, error) { return dead.handle(store, explained, msg) }, msg, failure)
	return err
}

// insist calls h after growing pauses, until it succeeds or the delivery stops. err is the failure so far.
func insist(h message.HandlerFunc, msg *message.Message, err error) (produced []*message.Message, _ error) {
	ctx := msg.Context()
	for failures := 0; err != nil; failures++ {
		select {
		case <-time.After(backoff.Doubled(failures, 10*time.Millisecond, 5*time.Second)):
			produced, err = h(msg)
			continue
		case <-ctx.Done():
		case <-event.Stopping(ctx):
		}
		return nil, fmt.Errorf("%w: %w: %s", errStopping, stock.Deduplicator.Misplaced(), describe(err))
	}
	return produced, nil
}

// exceptCarriers gives the batches of a relay to plain and all other messages to wrapped. A router applies its middleware to the
// relay's handler too, and a batch is not an event.
// Any other message reaches wrapped with its metadata unpacked.
func exceptCarriers(plain, wrapped message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		// The key is outbox.BatchTokenKey. Any producer can set that, but only the router sets the subscriber's name.
		if msg.Metadata["millrace_batch"] != "" && message.SubscriberNameFromCtx(msg.Context()) == "outbox.Subscriber" {
			return plain(msg)
		}
		packed.Unpack(msg)
		return wrapped(msg)
	}
}
