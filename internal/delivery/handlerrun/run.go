// Package handlerrun connects a route with the consumer's core, across the user's middleware between them.
//
// Only an event's transaction shows whether its route is reached at all. But a route may then need something that no transaction
// should wait for: a token of the rate limit, or the outcome of a call. The route notes that need in its [Run] and returns nil,
// so no middleware sees a failure. The core rolls back, gets what is needed, and begins another run.
package handlerrun

import (
	"context"
	"errors"
	"sync"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/delivery/throttle"
)

var (
	errMissed   = event.Permanent(errors.New("handlers: the call was made, but middleware then kept the event from its route: let both transactions of a call pass"))
	errTwoCalls = event.Permanent(errors.New("handlers: the event has reached two Call routes: give each call a consumer of its own"))
)

// Request is a call that a route wants to have made.
type Request struct {
	Step string // names the call among those of its event
	// Values has the context's values as the middleware left them.
	Values context.Context //nolint:containedctx // it outlives the transaction that it comes from
	Call   func(ctx context.Context, key string) (outcome []byte, err error)
	// Breaker is that of the route, or nil.
	Breaker *throttle.Breaker
}

// Outcome is the result of a call.
type Outcome struct {
	Step  string
	Bytes []byte
}

// Run is one run of an event through its middleware, in one transaction. It is safe for concurrent use, because middleware may
// run the route on another goroutine. Apart from Call, its methods accept a nil Run, which needs nothing.
type Run struct {
	mayRun  bool // the throttle lets a handler run
	outcome *Outcome
	holder  string // of the delivery's lease

	mu       sync.Mutex
	breaker  *throttle.Breaker
	report   Report
	arrivals int   // how often middleware has called the route, once the call has an outcome
	failure  error // the result of the function then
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

// Begin returns a run and the context that carries it. mayRun says whether the throttle lets a handler run. outcome is nil before the call.
func Begin(ctx context.Context, mayRun bool, outcome *Outcome, leaseHolder string) (context.Context, *Run) {
	r := &Run{mayRun: mayRun, outcome: outcome, holder: leaseHolder}
	return context.WithValue(ctx, key{}, r), r
}

// From returns the run of a handler's context. It is nil if the consumer has neither a rate limit nor a call.
func From(ctx context.Context) *Run {
	r, _ := ctx.Value(key{}).(*Run)
	return r
}

// LeaseHolder names the lease of the run's delivery, for which a call inside that run must not wait.
func (r *Run) LeaseHolder() string {
	if r == nil {
		return ""
	}
	return r.holder
}

// EnterHandler reports whether an ordinary handler may run.
func (r *Run) EnterHandler() bool {
	if r == nil {
		return true
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.report.Ran, r.report.NeedsToken = r.mayRun, !r.mayRun
	return r.mayRun
}

// EnterCall notes the breaker of the route that the event has reached.
func (r *Run) EnterCall(breaker *throttle.Breaker) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.breaker = breaker
}

// Call notes the request if the call has no outcome yet. Otherwise it gives the outcome to then, the route's function that takes it.
// That happens only once in a run. If middleware repeats the route after a failure, Call returns nil, and End has the failure: a retry
// needs another transaction.
func (r *Run) Call(request Request, then func(outcome []byte) error) error {
	if first, err := r.arrive(request); !first {
		return err
	}
	err := then(r.outcome.Bytes)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failure = err
	return err
}

// arrive reports whether the route is reached for the first time with its outcome. Without an outcome, it notes the request.
func (r *Run) arrive(request Request) (first bool, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.outcome == nil:
		request.Breaker, r.report.Request = r.breaker, &request
		return false, nil
	case r.outcome.Step != request.Step:
		return false, errTwoCalls
	}
	if r.arrivals++; r.arrivals == 1 {
		r.failure = failure.ErrUnwound // stays if the function then panics
	}
	return r.arrivals == 1, nil
}

// IsCall reports whether the run has reached a route with a call. Middleware can neither repeat such a route nor hide its failure.
func (r *Run) IsCall() bool { return r != nil && (r.outcome != nil || r.Report().Request != nil) }

// Report returns what has happened so far.
func (r *Run) Report() Report {
	if r == nil {
		return Report{}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.report
}

// End takes the middleware's result, and returns that of the run. After a call, only a successful then may commit.
func (r *Run) End(err error) error {
	if r == nil || r.outcome == nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.arrivals == 0 && err == nil:
		return errMissed
	case r.failure != nil && (err == nil || r.arrivals > 1):
		return r.failure
	}
	return err
}
