package outbox

// Other relays can end the lease of a relay that has lost the database, because it looks killed (relay_killed.go). Its retries could then
// put an old record behind the new owner's. So the relay stops sending before that can happen, until a renewal proves that it still
// has its lease. That time is a doubt.

import (
	"context"
	"time"

	"github.com/millrace-go/millrace/internal/database/presence"
	"github.com/millrace-go/millrace/internal/process/nudge"
)

// sendRight is a session's right to send. It ends with the lease, and is suspended during a doubt.
type sendRight struct {
	ctx     context.Context //nolint:containedctx // the parent of the batches' contexts
	cancel  context.CancelFunc
	doubted time.Time // when the doubt began; zero without one
}

func newSendRight(lease context.Context) sendRight {
	ctx, cancel := context.WithCancel(lease)
	return sendRight{ctx: ctx, cancel: cancel}
}

func (r sendRight) inDoubt() bool { return !r.doubted.IsZero() }

// beginDoubt cancels the running sends, and asks the keeper for a renewal.
func (s *session) beginDoubt() {
	s.right.doubted = time.Now()
	s.right.cancel()
	nudge.Send(s.sub.freed)
}

// endDoubt lets the session send again if a successful renewal was sent during the doubt.
func (s *session) endDoubt(renewed time.Time) {
	provesLease := s.right.inDoubt() && renewed.After(s.right.doubted)
	if !provesLease {
		return
	}
	s.right = newSendRight(s.keeper.lease)
	// Without its lock, the process must withdraw its names now. By its next look, others could still end the renewed lease.
	presence.Of(s.sub.db, s.sub.config.Schema).Enlist()
}
