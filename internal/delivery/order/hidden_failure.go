package order

// Where Millrace adds a consumer's middleware itself, it can stand at both ends of that middleware, and so sees each hidden failure and
// each repeat. It rolls the transaction back if Watermill's middleware is the cause. For other middleware it only logs, because such
// middleware may have rolled back to a savepoint.

import (
	"database/sql"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/delivery/handlerrun"
	"github.com/millrace-go/millrace/internal/process/callers"
	"github.com/millrace-go/millrace/internal/process/guard"
)

const hidingWarning = "Middleware can commit a part of an effect, or duplicate it"

var (
	errHidden   = errors.New("the handler failed and its middleware returned no error: return the error, or roll back to a savepoint")
	errRepeated = errors.New("middleware called the handler twice in one transaction: call it once, or roll back to a savepoint")
)

// WatchCalls returns inner with a middleware at each end. They compare what the handler did with what inner says about it, so they
// find any middleware. They log once for each kind of finding that they let commit.
func WatchCalls(inner []message.HandlerMiddleware, logger watermill.LoggerAdapter, fields func(*message.Message) watermill.LogFields) []message.HandlerMiddleware {
	if len(inner) == 0 {
		return nil
	}
	report := func(msg *message.Message, finding error) { logger.Error(hidingWarning, finding, fields(msg)) }
	w := &callWatch{report: report, running: map[*sql.Tx]calls{}}
	for _, m := range inner {
		w.kinds |= Of(m)
	}
	return slices.Concat([]message.HandlerMiddleware{w.outside}, inner, []message.HandlerMiddleware{w.inside})
}

type callWatch struct {
	kinds            Kind // of the middleware between the ends, as far as its names show
	report           func(*message.Message, error)
	hidden, repeated sync.Once

	mu      sync.Mutex
	running map[*sql.Tx]calls // a value in the context would cost each event an allocation
}

// calls are the handler's runs in one transaction.
type calls struct {
	begun, succeeded int
	failure          error // the latest; nil after a panic
	kinds            Kind  // on the call stack of a repeated or failed run, which also shows wrapped middleware
}

func isOuterEnd(frame runtime.Frame) bool {
	return strings.Contains(frame.Function, "(*callWatch).outside")
}
func isInnerEnd(frame runtime.Frame) bool {
	return strings.Contains(frame.Function, "(*callWatch).inside")
}

func (w *callWatch) outside(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) (produced []*message.Message, err error) {
		ctx := msg.Context()
		tx, _ := event.TxFromContext(ctx)
		w.mu.Lock()
		w.running[tx] = calls{}
		w.mu.Unlock()
		commits := false
		defer func() {
			w.mu.Lock()
			seen := w.running[tx]
			delete(w.running, tx)
			w.mu.Unlock()
			isOrdinary := seen.begun <= 1 && seen.succeeded == seen.begun
			if commits && !isOrdinary && !handlerrun.From(ctx).IsCall() {
				err = w.judge(msg, seen)
			}
		}()
		produced, err = h(msg)
		commits = err == nil
		return produced, err
	}
}

// judge returns the error for a transaction that would commit after a repeated or failed run, or else logs it.
func (w *callWatch) judge(msg *message.Message, seen calls) error {
	kinds := w.kinds | seen.kinds
	takenByPoisonQueue := hasPoisonReason(msg) && kinds&PoisonQueue != 0 // Watch.Call rolls that back, and the event must not come again
	hidesFailure := seen.succeeded < seen.begun
	switch {
	case kinds&Duplicator != 0 && seen.succeeded > 1:
		return parkingError(Duplicator)
	case kinds&Retry != 0 && seen.begun > 1 && seen.succeeded > 0:
		return redeliveryError(Retry)
	case kinds&IgnoreErrors != 0 && hidesFailure && !takenByPoisonQueue:
		return errors.Join(fmt.Errorf("middleware: %w", IgnoreErrors.Misplaced()), guard.Safe(seen.failure))
	case seen.begun > 1:
		w.repeated.Do(func() { w.report(msg, errRepeated) })
	default:
		w.hidden.Do(func() { w.report(msg, errHidden) })
	}
	return nil
}

func (w *callWatch) inside(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		tx, _ := event.TxFromContext(msg.Context())
		isRepeat := w.count(tx, calls{begun: 1}) > 1
		produced, err := h(msg)
		ended := calls{failure: err}
		if err == nil {
			ended.succeeded = 1
		}
		if err != nil || isRepeat {
			ended.kinds = ofFrames(framesInsideDedup(callers.Frames()))
		}
		w.count(tx, ended)
		return produced, err
	}
}

// count returns how many runs have begun.
func (w *callWatch) count(tx *sql.Tx, more calls) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	seen, ok := w.running[tx]
	if !ok { // middleware has replaced the transaction
		return 0
	}
	seen.begun += more.begun
	seen.succeeded += more.succeeded
	seen.kinds |= more.kinds
	if more.failure != nil {
		seen.failure = more.failure
	}
	w.running[tx] = seen
	return seen.begun
}
