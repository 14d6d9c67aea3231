// Package visit connects a route with the consumer's core, across the user's middleware between them.
//
// Only an event's transaction shows whether its route is reached at all. But a route may then need something that no transaction
// should wait for: a token of the rate limit, or the outcome of a call. The route notes that need in its [Visit] and returns nil,
// so no middleware sees a failure. The core rolls back, gets what is needed, and begins another visit.
package visit

import (
	"context"
	"errors"
	"sync"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/delivery/gate"
)

var (
	errMissed   = event.Permanent(errors.New("handlers: the call was made, but middleware then kept the event from its route: let both transactions of a call pass"))
	errTwoCalls = event.Permanent(errors.New("handlers: the event has reached two routes of Call: give each call a consumer of its own"))
)

// Request is a call that a route wants to have made.
type Request struct {
	Step string
	// Values has the context's values as the middleware left them.
	Values context.Context //nolint:containedctx // it outlives the transaction that it comes from
	Call   func(ctx context.Context, key string) (outcome []byte, err error)
	// Breaker is that of the route, or nil.
	Breaker *gate.Breaker
}

// Outcome is the result of a call.
type Outcome struct {
	Step  string
	Bytes []byte
}

// Visit is one way of an event through its middleware, in one transaction. It is safe for concurrent use, because middleware may
// run the route on another goroutine. Apart from Call, its methods accept a nil Visit, which needs nothing.
type Visit struct {
	admitted bool
	outcome  *Outcome

	mu       sync.Mutex
	breaker  *gate.Breaker
	report   Report
	arrivals int   // at the route, with the outcome
	failure  error // of the first of those
}

// Report says what the route has done or needs.
type Report struct {
	Ran        bool // a handler has run, and so spent the token
	NeedsToken bool
	Request    *Request
}

// Unfinished reports whether the transaction must roll back, because the route needs something.
func (r Report) Unfinished() bool { return r.NeedsToken || r.Request != nil }

type key struct{}

// Begin returns a visit and the context that carries it. admitted says whether the gate lets a handler run. outcome is nil before the call.
func Begin(ctx context.Context, admitted bool, outcome *Outcome) (context.Context, *Visit) {
	v := &Visit{admitted: admitted, outcome: outcome}
	return context.WithValue(ctx, key{}, v), v
}

// From returns the visit of a handler's context. It is nil if the consumer has neither a rate limit nor a call.
func From(ctx context.Context) *Visit {
	v, _ := ctx.Value(key{}).(*Visit)
	return v
}

// EnterHandler reports whether an ordinary handler may run.
func (v *Visit) EnterHandler() bool {
	if v == nil {
		return true
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.report.Ran, v.report.NeedsToken = v.admitted, !v.admitted
	return v.admitted
}

// EnterCall notes the breaker of the route that the event has reached.
func (v *Visit) EnterCall(breaker *gate.Breaker) {
	if v == nil {
		return
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.breaker = breaker
}

// Call notes the request if the call has no outcome yet. Otherwise it runs then, but only once in a visit. If middleware repeats the
// route after a failure, Call returns nil, and End has the failure: a retry needs another transaction.
func (v *Visit) Call(request Request, then func(outcome []byte) error) error {
	if first, err := v.arrive(request); !first {
		return err
	}
	err := then(v.outcome.Bytes)
	v.mu.Lock()
	defer v.mu.Unlock()
	v.failure = err
	return err
}

func (v *Visit) arrive(request Request) (first bool, err error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	switch {
	case v.outcome == nil:
		request.Breaker, v.report.Request = v.breaker, &request
		return false, nil
	case v.outcome.Step != request.Step:
		return false, errTwoCalls
	}
	if v.arrivals++; v.arrivals == 1 {
		v.failure = failure.ErrUnwound // until then returns
	}
	return v.arrivals == 1, nil
}

// Report returns what has happened so far.
func (v *Visit) Report() Report {
	if v == nil {
		return Report{}
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.report
}

// End takes the middleware's result, and returns that of the visit. After a call, only a successful then may commit.
func (v *Visit) End(err error) error {
	if v == nil || v.outcome == nil {
		return err
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	switch {
	case v.arrivals == 0 && err == nil:
		return errMissed
	case v.failure != nil && (err == nil || v.arrivals > 1):
		return v.failure
	}
	return err
}
