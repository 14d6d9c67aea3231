package delivery

// This file names the duplicates that may be lost effects. It changes no result, because a program may want them.

import (
	"errors"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"
)

var errPoisonedAgain = errors.New("each poison message of an event has the same event_id, so this handler gets only the first: " +
	"if it needs them all, add Dedup to your other handlers instead of the router")

// These are keys of postgres.PoolState.Notes. The handlers of a router share nothing else, because middleware.Dedup is a value.
type (
	firstHandler  struct{ schema, consumer, topic string } // its value is the handler's name
	secondHandler firstHandler                             // its value is the error that names both
)

func (f *Effect) firstHandler(d *Delivery) firstHandler {
	return firstHandler{f.Schema, d.event.Consumer, d.event.Delivery.Topic}
}

// noteHandler remembers which handler of a router reads the topic for this consumer. A handler of replays is meant to share the rows.
func (f *Effect) noteHandler(d *Delivery) {
	if d.event.Replayed {
		return
	}
	f.noted.Do(func() {
		key, name := f.firstHandler(d), message.HandlerNameFromCtx(d.ctx)
		if name == "" {
			return
		}
		if first, _ := f.pool.Notes.LoadOrStore(key, name); first != name {
			f.pool.Notes.Store(secondHandler(key), fmt.Errorf("the handlers %q and %q are both the consumer %q, so each event reaches only one: "+
				"unless they do the same work, give each handler a Dedup with its own Consumer, and let one keep this name", first, name, key.consumer))
		}
	})
}

// reportDuplicate logs each cause once.
func (f *Effect) reportDuplicate(d *Delivery) {
	if d.event.Replayed {
		return
	}
	note, _ := f.pool.Notes.LoadAndDelete(secondHandler(f.firstHandler(d)))
	if shared, ok := note.(error); ok {
		f.Logger.Error("Two handlers share their inbox rows", shared, logFields(d.event, nil))
	}
	if d.isPoison() && !d.derived && !d.isRequeuer() {
		f.poisonedAgain.Do(func() {
			f.Logger.Error("A poison message is dropped as a duplicate", errPoisonedAgain, logFields(d.event, nil))
		})
	}
}
