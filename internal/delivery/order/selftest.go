package order

import (
	"context"
	"errors"
	"slices"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/process/callers"
	"github.com/millrace-go/millrace/internal/process/guard"
)

// SelfTest logs an error if this package does not recognise Watermill's middleware.
var SelfTest = guard.SelfTest("an unsafe order of Watermill's middleware is neither logged nor rolled back", func() bool { return recognises(watermills()) })

// specimens are the middleware that the self-test must recognise.
type specimens struct {
	kinds     map[Kind]message.HandlerMiddleware
	hiding    []message.HandlerMiddleware
	recoverer message.HandlerMiddleware
}

func watermills() specimens {
	poisonQueue, _ := middleware.PoisonQueue(nowhere{}, "poison") // fails only without a topic
	return specimens{
		kinds: map[Kind]message.HandlerMiddleware{
			Retry: middleware.Retry{MaxRetries: 1}.Middleware, PoisonQueue: poisonQueue, InstantAck: middleware.InstantAck,
			Deduplicator: (&middleware.Deduplicator{Repository: nowhere{}}).Middleware,
		},
		hiding:    []message.HandlerMiddleware{middleware.NewIgnoreErrors(nil).Middleware, middleware.Duplicator},
		recoverer: middleware.Recoverer,
	}
}

// verdicts has the watch's error for a handler that fails once inside each middleware. Retry and PoisonQueue hide that failure, so the
// watch must return an error of its own. The other two pass the failure on.
var verdicts = map[Kind]error{Retry: ErrOrder, PoisonQueue: ErrPoisoned, InstantAck: errOnce, Deduplicator: errOnce}

func recognises(s specimens) bool {
	for kind, m := range s.kinds {
		if knownByName := Of(m) == kind; !knownByName || !isSeenAtWork(kind, m, s.recoverer) {
			return false
		}
	}
	for _, m := range s.hiding { // CheckOrder gets a middleware, and a Watch the handler that it has returned
		if Of(m)&hiding == 0 || Of(m(nil))&hiding == 0 {
			return false
		}
	}
	return true
}

// isSeenAtWork runs a handler that fails once inside m and the recoverer, and reports whether the call stack has shown both.
func isSeenAtWork(kind Kind, m, recoverer message.HandlerMiddleware) bool {
	next, seesRecoverer := errOnce, false
	w := NewWatch(m(recoverer(func(msg *message.Message) (_ []*message.Message, err error) {
		txcontext.From(msg.Context()) // the watch notes who asks for the transaction
		seesRecoverer = slices.ContainsFunc(callers.Frames(), isRecoverer)
		err, next = next, nil
		return nil, err
	})), watermill.NopLogger{})
	msg := message.NewMessage("", nil)
	msg.SetContext(txcontext.With(context.Background(), txcontext.Tx{}))
	_, err := w.Call(msg, inbox.Event{})
	reportsOnlyThatKind := w.reported.Load() == uint32(kind)
	return errors.Is(err, verdicts[kind]) && reportsOnlyThatKind && seesRecoverer
}

var errOnce = errors.New("the self-test's handler fails once")

// nowhere is a publisher and a repository of keys that keeps nothing.
type nowhere struct{ message.Publisher }

func (nowhere) Publish(string, ...*message.Message) error         { return nil }
func (nowhere) IsDuplicate(context.Context, string) (bool, error) { return false, nil }
