package order

// This file only warns of middleware inside the transaction that hides a failure or repeats the handler. Unlike watch.go, it rolls
// nothing back.

import (
	"database/sql"
	"errors"
	"slices"
	"sync"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/process/logkeys"
)

// hiding is the middleware that hides a failure from the transaction, or calls the handler twice in it. The options
// AckCommandHandlingErrors of cqrs and AckCommandErrors of requestreply do the same unseen, because they act inside the handler.
const hiding = IgnoreErrors | Duplicator

const hidingWarning = "Middleware can commit a part of an effect, or double it"

var (
	errHidden   = errors.New("the handler failed and its middleware returned no error: return the error, or roll back to a savepoint")
	errRepeated = errors.New("middleware called the handler twice in one transaction: call it once, or roll back to a savepoint")
)

// ReportHiding logs the hiding middleware among the functions that run inside Dedup. consumer may be empty.
func ReportHiding[F Func](logger watermill.LoggerAdapter, consumer string, inner ...F) {
	var errs []error
	for _, f := range inner {
		if kind := Of(f); kind&hiding != 0 {
			errs = append(errs, kind.Misplaced())
		}
	}
	if err := errors.Join(errs...); err != nil {
		logger.Error(hidingWarning, err, logkeys.Event{Consumer: consumer}.Fields())
	}
}

// WatchCalls returns inner with a middleware at each end. They compare what the handler did with what inner says about it, so they
// find any middleware. They log once for each kind of finding, and change no result.
func WatchCalls(inner []message.HandlerMiddleware, logger watermill.LoggerAdapter, fields func(*message.Message) watermill.LogFields) []message.HandlerMiddleware {
	if len(inner) == 0 {
		return nil
	}
	report := func(msg *message.Message, finding error) { logger.Error(hidingWarning, finding, fields(msg)) }
	w := &callWatch{report: report, running: map[*sql.Tx]calls{}}
	return slices.Concat([]message.HandlerMiddleware{w.outside}, inner, []message.HandlerMiddleware{w.inside})
}

type callWatch struct {
	report           func(*message.Message, error)
	hidden, repeated sync.Once

	mu      sync.Mutex
	running map[*sql.Tx]calls // a value in the context would cost each event an allocation
}

type calls struct{ begun, succeeded int }

func (w *callWatch) outside(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) (produced []*message.Message, err error) {
		tx, _ := event.TxFromContext(msg.Context())
		w.mu.Lock()
		w.running[tx] = calls{}
		w.mu.Unlock()
		commits := false
		defer func() {
			w.mu.Lock()
			seen := w.running[tx]
			delete(w.running, tx)
			w.mu.Unlock()
			switch {
			case commits && seen.begun > 1:
				w.repeated.Do(func() { w.report(msg, errRepeated) })
			case commits && seen.succeeded < seen.begun:
				w.hidden.Do(func() { w.report(msg, errHidden) })
			}
		}()
		produced, err = h(msg)
		commits = err == nil
		return produced, err
	}
}

func (w *callWatch) inside(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		tx, _ := event.TxFromContext(msg.Context())
		w.count(tx, calls{begun: 1})
		produced, err := h(msg)
		if err == nil {
			w.count(tx, calls{succeeded: 1})
		}
		return produced, err
	}
}

func (w *callWatch) count(tx *sql.Tx, more calls) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if seen, ok := w.running[tx]; ok { // middleware may have replaced the transaction
		w.running[tx] = calls{seen.begun + more.begun, seen.succeeded + more.succeeded}
	}
}
