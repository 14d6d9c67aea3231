package delivery

// This file warns of two setups in which the inbox drops an event as a duplicate, although a handler probably needs it:
//   - Two handlers of a router read one topic under the same consumer name, so each event reaches only one of them.
//   - A handler reads a poison topic. Each failure of an event puts a message there, and all of them have the same event_id.
//
// The warnings change no result, because a program may want this behaviour. The inbox itself recognises duplicates (internal/inbox/once.go).

import (
	"errors"
	"sync"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/delivery/advice"
)

var errPoisonedAgain = errors.New(advice.PoisonedAgain)

// These are keys of postgres.PoolState.Notes, a map for each database pool. Two handlers share nothing else through which
// they could notice each other.
type (
	firstHandler  struct{ schema, consumer, topic string } // its value is the name of the first handler with such an event
	secondHandler firstHandler                             // its value is the error that names both handlers, until that is logged
)

// duplicateWarnings has the warnings of one handler. It is safe for concurrent use.
type duplicateWarnings struct {
	pool   *postgres.PoolState
	schema string
	logger watermill.LoggerAdapter

	notedHandler, warnedOfPoison sync.Once
}

func (w *duplicateWarnings) firstHandlerKey(d *Delivery) firstHandler {
	return firstHandler{w.schema, d.event.Consumer, d.event.Delivery.Topic}
}

// noteHandler remembers which handler reads the topic for this consumer, and prepares a warning if another handler was first. It ignores
// events from the inbox, because a separate handler for those is meant to share the consumer's rows.
func (w *duplicateWarnings) noteHandler(d *Delivery) {
	if d.event.Replayed {
		return
	}
	w.notedHandler.Do(func() {
		key, name := w.firstHandlerKey(d), message.HandlerNameFromCtx(d.Context())
		if name == "" {
			return
		}
		if first, _ := w.pool.Notes.LoadOrStore(key, name); first != name {
			w.pool.Notes.Store(secondHandler(key), advice.SharedRows(first, name, key.consumer))
		}
	})
}

// report is called for each duplicate. It logs each of the two warnings once, when its setup has really dropped an event.
func (w *duplicateWarnings) report(d *Delivery) {
	if d.event.Replayed { // neither warning is about events from the inbox
		return
	}
	key := secondHandler(w.firstHandlerKey(d))
	note, _ := w.pool.Notes.LoadAndDelete(key) // noteHandler has stored it, if two handlers share the rows
	if shared, ok := note.(error); ok {
		w.logger.Error("Two handlers share their inbox rows", shared, logFields(d.event, nil))
	}
	// Poison messages have ids of their own if the id is derived from the record, or if the handler is Watermill's Requeuer.
	sharesEventID := d.isPoison() && !d.derived && !d.isRequeuer()
	if sharesEventID {
		w.warnedOfPoison.Do(func() {
			w.logger.Error("A poison message is dropped as a duplicate", errPoisonedAgain, logFields(d.event, nil))
		})
	}
}
