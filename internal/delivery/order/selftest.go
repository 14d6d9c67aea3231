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

// recognises runs a handler that fails once inside each middleware, and compares what the watch makes of it.
func recognises(s specimens) bool {
	verdicts := map[Kind]error{Retry: ErrOrder, PoisonQueue: ErrPoisoned, InstantAck: errOnce, Deduplicator: errOnce}
	for kind, m := range s.kinds {
		next, recovers := errOnce, false
		w := NewWatch(m(s.recoverer(func(msg *message.Message) (_ []*message.Message, err error) {
			txcontext.From(msg.Context()) // the watch notes who asks for the transaction
			recovers = slices.ContainsFunc(callers.Frames(), isRecoverer)
			err, next = next, nil
			return nil, err
		})), watermill.NopLogger{})
		msg := message.NewMessage("", nil)
		msg.SetContext(txcontext.With(context.Background(), txcontext.Tx{}))
		if _, err := w.Call(msg, inbox.Event{}); !errors.Is(err, verdicts[kind]) || w.reported.Load() != uint32(kind) || Of(m) != kind || !recovers {
			return false
		}
	}
	return !slices.ContainsFunc(s.hiding, func(m message.HandlerMiddleware) bool { return Of(m)&hiding == 0 || Of(m(nil))&hiding == 0 })
}

var errOnce = errors.New("the self-test's handler fails once")

// nowhere is a publisher and a repository of keys that keeps nothing.
type nowhere struct{ message.Publisher }

func (nowhere) Publish(string, ...*message.Message) error         { return nil }
func (nowhere) IsDuplicate(context.Context, string) (bool, error) { return false, nil }
