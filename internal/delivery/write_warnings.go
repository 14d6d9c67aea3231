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

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/database/postgres"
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

// warned says that a consumer has got a warning. It is a key of postgres.PoolState.Notes, a map for each database pool. A field of
// writeWarnings would not do, because each topic of a consumer has its own.
type warned struct {
	schema, consumer string
	warning          *warning
}

// writeWarnings logs the warnings of one handler. It is safe for concurrent use.
type writeWarnings struct {
	pool   *postgres.PoolState
	schema string
	logger watermill.LoggerAdapter
}

// checkFollowUps is called after a commit. It warns if the committed run has published nothing, although an earlier run has.
func (w *writeWarnings) checkFollowUps(d *Delivery, committedHasPublished bool) {
	if !committedHasPublished && d.hasPublished() {
		w.warnOnce(d, followUpsLost)
	}
}

// checkContext warns if the context that the handler has left on the message lacks the transaction. It misses middleware that replaces
// the context only on a copy of the message, or restores it afterwards.
func (w *writeWarnings) checkContext(left context.Context, d *Delivery) {
	if txcontext.ScopeOf(left) == nil {
		w.warnOnce(d, transactionLost)
	}
}

func (w *writeWarnings) warnOnce(d *Delivery, of *warning) {
	if _, told := w.pool.Notes.LoadOrStore(warned{w.schema, d.event.Consumer, of}, true); !told {
		w.logger.Error(of.line, of.remedy, d.LogFields(nil))
	}
}
