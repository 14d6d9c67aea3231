package middleware

import (
	"errors"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/delivery/order"
)

// ErrOrder means that middleware is in a place where it loses events or duplicates effects. The text names the middleware and says
// where it belongs. CheckOrder returns it before the router runs. Dedup logs it with a handler's first events. After a failed
// attempt, Dedup may return it or store it with a dead letter: see docs/guides/middleware.md#order-of-middleware.
var ErrOrder = order.ErrOrder

// CheckOrder returns ErrOrder for each unsafe middleware in a chain, with its place. Pass the chain outermost first, as to
// AddMiddleware: the router's middleware, then the handler's.
//
// It refuses Watermill's Deduplicator and InstantAck anywhere, and Retry, PoisonQueue, DeadLetter, IgnoreErrors and Duplicator after
// Dedup or a pipeline's Middleware. It assumes that the handlers have a transaction, and does not recognise middleware that you wrapped
// in a function of your own. Call it although Dedup checks the order at run time: Dedup misses some unsafe orders, for example if a
// middleware starts a goroutine.
func CheckOrder(chain ...message.HandlerMiddleware) error {
	var errs []error
	unsafe := order.Deduplicator | order.InstantAck
	for i, m := range chain {
		switch kind := order.Of(m); {
		case m == nil:
			errs = append(errs, fmt.Errorf("middleware %d of %d is nil", i+1, len(chain)))
		case kind == order.Dedup:
			unsafe |= order.Retry | order.PoisonQueue | order.DeadLetter | order.IgnoreErrors | order.Duplicator
		case kind&unsafe != 0:
			errs = append(errs, fmt.Errorf("middleware %d of %d: %w", i+1, len(chain), kind.Misplaced()))
		}
	}
	return errors.Join(errs...)
}
