package router

import (
	"context"

	"github.com/millrace-go/millrace/internal/views/setup"
)

func (r *Router) uses() setup.Uses {
	r.mu.Lock()
	defer r.mu.Unlock()
	return setup.Uses{Relay: r.forwarder != nil, Consumer: len(r.declared) > 0 || len(r.feeds) > 0}
}

// awaitSetup names a missing migration or right before anything starts. Consumers can start without it, and recover by themselves.
// A relay that cannot start would end Run, so awaitSetup waits for that. It returns false if the router is to close meanwhile.
func (r *Router) awaitSetup(ctx context.Context) bool {
	if check := setup.From(ctx); check != nil {
		r.setup.Store(check)
	}
	ctx, cancel := r.untilClosing(ctx)
	defer cancel()
	return r.setup.Load().AwaitRelay(ctx) == nil
}
