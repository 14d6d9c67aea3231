package delivery

// This file warns of two setups in which the inbox drops an event as a duplicate, although a handler probably needs it:
//   - Two handlers of a router read one topic under the same consumer name, so each event reaches only one of them.
//   - A handler reads a poison topic. Each failure of an event puts a message there, and all of them have the same event_id.
//
// The warnings change no result, because a program may want this behaviour. The inbox itself recognises duplicates (internal/inbox/once.go).

import (
	"errors"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/delivery/advice"
)

var errPoisonedAgain = errors.New(advice.PoisonedAgain)

// These are keys of postgres.PoolState.Notes, a map for each database pool. The Effects of two handlers share nothing else through which
// they could notice each other.
type (
	firstHandler  struct{ schema, consumer, topic string } // its value is the name of the first handler with such an event
	secondHandler firstHandler                             // its value is the error that names both handlers, until that is logged
)

func (f *Effect) firstHandlerKey(d *Delivery) firstHandler {
	return firstHandler{f.Schema, d.event.Consumer, d.event.Delivery.Topic}
}

// noteHandler remembers which handler reads the topic for this consumer, and prepares a warning if another handler was first. It ignores
// events from the inbox, because a separate handler for those is meant to share the consumer's rows.
func (f *Effect) noteHandler(d *Delivery) {
	if d.event.Replayed {
		return
	}
	f.notedHandler.Do(func() {
		key, name := f.firstHandlerKey(d), message.HandlerNameFromCtx(d.ctx)
		if name == "" {
			return
		}
		if first, _ := f.pool.Notes.LoadOrStore(key, name); first != name {
			f.pool.Notes.Store(secondHandler(key), advice.SharedRows(first, name, key.consumer))
		}
	})
}

// reportDuplicate is called for each duplicate. It logs each of the two warnings once, when its setup has really dropped an event.
func (f *Effect) reportDuplicate(d *Delivery) {
	if d.event.Replayed { // neither warning is about events from the inbox
		return
	}
	key := secondHandler(f.firstHandlerKey(d))
	note, _ := f.pool.Notes.LoadAndDelete(key) // noteHandler has stored it, if two handlers share the rows
	if shared, ok := note.(error); ok {
		f.Logger.Error("Two handlers share their inbox rows", shared, logFields(d.event, nil))
	}
	// Poison messages have ids of their own if the id is derived from the record, or if the handler is Watermill's Requeuer.
	sharesEventID := d.isPoison() && !d.derived && !d.isRequeuer()
	if sharesEventID {
		f.warnedOfPoison.Do(func() {
			f.Logger.Error("A poison message is dropped as a duplicate", errPoisonedAgain, logFields(d.event, nil))
		})
	}
}
