package crash

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/millrace-go/millrace/outbox"
)

// leaseWatch reports a lost lease to the parent process, if the relay has sent under that lease.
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

// reportLeases shows how many leases were lost, because each excuses duplicates on the wire.
func (s *stage) reportLeases(result *Result) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lostLeases > 0 {
		result.Observed["lost_leases"] = s.lostLeases
	}
}

// bypassed reports whether other relays may have done the faulty relay's work, and nothing else went wrong. That happens if a stall
// costs it its shards. Such a run has tested no crash.
func (r *Result) bypassed() bool {
	return r.Relays > 1 && slices.Equal(r.Violations, []string{notReached})
}
