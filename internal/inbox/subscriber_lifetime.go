package inbox

import (
	"context"
	"time"

	"github.com/millrace-go/millrace/internal/base/stopsignal"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

// forceCancelTimeout is how long a cancelled handler has to return. After that, its event waits for the claim to expire.
const forceCancelTimeout = time.Second

// lifetime is how a subscription ends. A shutdown stops its three kinds of work one after another:
//
//	at once                  It claims and emits no more events.
//	after CloseTimeout       It cancels the handlers that are still running.
//	a little later still     It gives up the statements that end its claims.
//
//nolint:containedctx // each context lives as long as the subscription
type lifetime struct {
	closeTimeout time.Duration

	running     context.Context // ends when the shutdown begins
	handling    context.Context // the parent of each message's context
	forceCancel func()          // cancels handling
	statements  context.Context // for claims and their ends, because a cancelled claim could leave events that no process knows of
}

// newLifetime returns the lifetime of a subscription whose shutdown begins when ctx ends. Call end after the shutdown.
func newLifetime(ctx context.Context, closeTimeout time.Duration) (_ lifetime, end func()) {
	// A router cancels ctx as soon as it starts to close, but running handlers must still be able to finish. They can see that a
	// shutdown has begun.
	handling, forceCancel := context.WithCancel(stopsignal.With(context.WithoutCancel(ctx), ctx.Done()))
	statements, endStatements := postgres.Outlast(ctx, closeTimeout+postgres.LastWords)
	l := lifetime{closeTimeout: closeTimeout, running: ctx, handling: handling, forceCancel: forceCancel, statements: statements}
	return l, func() {
		endStatements()
		forceCancel()
	}
}

// stopping reports whether the shutdown has begun.
func (l *lifetime) stopping() bool { return l.running.Err() != nil }

// forStatement returns the context for one statement or short transaction that must also work during a shutdown.
func (l *lifetime) forStatement() (context.Context, context.CancelFunc) {
	return context.WithTimeout(l.statements, postgres.SettleTimeout)
}

// awaitHandler waits until one of two channels is closed, which shows that a handler has finished. The second may be nil. During a
// shutdown, awaitHandler cancels the handlers after CloseTimeout. It returns false if this one does not finish soon after that.
func (l *lifetime) awaitHandler(finished, alsoFinished <-chan struct{}) bool {
	finishesBefore := func(stop <-chan struct{}, timeout <-chan time.Time) bool {
		select {
		case <-finished:
		case <-alsoFinished:
		case <-stop:
			return false
		case <-timeout:
			return false
		}
		return true
	}
	if finishesBefore(l.running.Done(), nil) || finishesBefore(nil, time.After(l.closeTimeout)) {
		return true
	}
	l.forceCancel()
	return finishesBefore(nil, time.After(forceCancelTimeout))
}
