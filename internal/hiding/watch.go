package hiding

import (
	"database/sql"
	"errors"
	"slices"
	"sync"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
)

var (
	errHidden   = errors.New("the handler failed and its middleware returned no error: return the error, or roll back to a savepoint")
	errRepeated = errors.New("middleware called the handler twice in one transaction: call it once, or roll back to a savepoint")
)

// Watch returns inner with a link at each end. They compare what the handler did with what inner says about it, so they find any
// middleware. They call report once for each kind of finding, and change no result.
func Watch(inner []message.HandlerMiddleware, report func(msg *message.Message, finding error)) []message.HandlerMiddleware {
	if len(inner) == 0 {
		return nil
	}
	w := &watch{report: report, running: map[*sql.Tx]calls{}}
	return slices.Concat([]message.HandlerMiddleware{w.outside}, inner, []message.HandlerMiddleware{w.inside})
}

type watch struct {
	report           func(*message.Message, error)
	hidden, repeated sync.Once

	mu      sync.Mutex
	running map[*sql.Tx]calls // a value in the context would cost each event an allocation
}

type calls struct{ begun, succeeded int }

func (w *watch) outside(h message.HandlerFunc) message.HandlerFunc {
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

func (w *watch) inside(h message.HandlerFunc) message.HandlerFunc {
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

func (w *watch) count(tx *sql.Tx, more calls) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if seen, ok := w.running[tx]; ok { // middleware may have replaced the transaction
		w.running[tx] = calls{seen.begun + more.begun, seen.succeeded + more.succeeded}
	}
}
