package crash

import (
	"context"
	"errors"
	"sync"

	"github.com/millrace-go/millrace/outbox"
)

// leaseWatch tells the parent of each lease that runs out after its relay has sent under it.
//
// On a busy machine, the lab's short lease runs out without an injected fault. The relay then cancels its sends, which may still
// arrive, and gives its shards back. So events repeat, although the journal sees no takeover.
type leaseWatch struct {
	report  func(word)
	watched sync.Map // the Done channels of the leases
}

// watch takes the context of a send, which ends with the lease.
func (l *leaseWatch) watch(ctx context.Context) {
	if _, known := l.watched.LoadOrStore(ctx.Done(), true); known {
		return
	}
	context.AfterFunc(ctx, func() {
		if errors.Is(context.Cause(ctx), outbox.ErrLeaseLost) {
			l.report(word{LeaseLost: true})
		}
	})
}
