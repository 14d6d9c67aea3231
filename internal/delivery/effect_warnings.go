package delivery

// This file tells of handlers whose writes may have bypassed the event's transaction. It changes no result, because it cannot see them.

import (
	"context"
	"errors"

	"github.com/millrace-go/millrace/internal/base/txcontext"
)

// warning is a log line that each consumer gets once.
type warning struct {
	line   string
	remedy error
}

var (
	followUpsLost = &warning{"A failed attempt has published events, and its retry has published none", errors.New(
		"those events were rolled back, and are lost if the retry has found a write outside the transaction: " +
			"write through the transaction of the message's context, or set NoTransaction in SubscriberWith")}
	transactionLost = &warning{"A message has lost its transaction, so later writes commit by themselves and can repeat", errors.New(
		"the handler, or middleware inside its transaction, has replaced the message's context: derive each context from msg.Context()")}
)

// warned is a key of postgres.PoolState.Notes, because each topic of a consumer has its own Effect.
type warned struct {
	schema, consumer string
	of               *warning
}

func (f *Effect) warnOnce(d *Delivery, w *warning) {
	if _, told := f.pool.Notes.LoadOrStore(warned{f.Schema, d.event.Consumer, w}, true); !told {
		f.Logger.Error(w.line, w.remedy, logFields(d.event, nil))
	}
}

// notePublished remembers for the rest of the round that a run has written to the outbox. Each attempt in a user's chain has its own
// Delivery, so the messageState remembers too.
func (r *effectRun) notePublished() {
	if !r.published.Load() {
		return
	}
	d := r.delivery
	d.published = true
	if d.msgState != nil {
		d.msgState.published.Store(true)
	}
}

// checkFollowUps takes a run that has committed. If it has published nothing, then only a run that was rolled back can have.
func (r *effectRun) checkFollowUps() {
	if d := r.delivery; !r.published.Load() && (d.published || d.msgState != nil && d.msgState.published.Load()) {
		r.effect.warnOnce(d, followUpsLost)
	}
}

// checkContext takes the message's context after the handler. It cannot see a copy of the message, nor a context that was put back.
func (r *effectRun) checkContext(left context.Context) {
	if txcontext.ScopeOf(left) == nil {
		r.effect.warnOnce(r.delivery, transactionLost)
	}
}
