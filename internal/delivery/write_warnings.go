package delivery

// This file warns of a handler that seems to write outside its event's transaction. Millrace cannot see such writes, only two hints:
//   - A failed attempt has published events, and the successful retry has published none. The retry has probably found a write of the
//     first attempt that was not rolled back, and skipped its work.
//   - After the handler, the message's context has no transaction any more.
//
// A hint is no proof, so the warnings change no result.

import (
	"context"
	"errors"

	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/delivery/advice"
)

// warning is a log line that each consumer gets once.
type warning struct {
	line   string
	remedy error
}

var (
	followUpsLost   = &warning{"A failed attempt has published events, and its retry has published none", errors.New(advice.FollowUpsLost)}
	transactionLost = &warning{"A message has lost its transaction, so later writes commit by themselves and can repeat", errors.New(
		"the handler, or middleware inside its transaction, has replaced the message's context: derive each context from msg.Context()")}
)

// warned says that a consumer has got a warning. It is a key of postgres.PoolState.Notes, a map for each database pool. A field of Effect
// would not do, because each topic of a consumer has its own Effect.
type warned struct {
	schema, consumer string
	warning          *warning
}

func (f *Effect) warnOnce(d *Delivery, w *warning) {
	if _, told := f.pool.Notes.LoadOrStore(warned{f.Schema, d.event.Consumer, w}, true); !told {
		f.Logger.Error(w.line, w.remedy, logFields(d.event, nil))
	}
}

// notePublished remembers for the rest of the round that a run has written to the outbox. Each attempt may have its own
// Delivery, so the Handover remembers too.
func (r *effectRun) notePublished() {
	if !r.published.Load() { // the outbox sets it, through the function that withFollowUps has registered
		return
	}
	d := r.delivery
	d.published = true
	d.handover.notePublished()
}

// checkFollowUps is called after a commit. It warns if this run has published nothing, although an earlier run, which was rolled back, has.
func (r *effectRun) checkFollowUps() {
	if r.published.Load() {
		return
	}
	d := r.delivery
	earlierRunPublished := d.published || d.handover.hasPublished()
	if earlierRunPublished {
		r.effect.warnOnce(d, followUpsLost)
	}
}

// checkContext warns if the context that the handler has left on the message lacks the transaction. It misses middleware that replaces
// the context only on a copy of the message, or restores it afterwards.
func (r *effectRun) checkContext(left context.Context) {
	if txcontext.ScopeOf(left) == nil {
		r.effect.warnOnce(r.delivery, transactionLost)
	}
}
