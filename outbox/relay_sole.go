package outbox

import "context"

// soleness is the time in which a relay has every shard. No other relay sends then, so on PostgreSQL alone the readers in its
// process need no notifications.
type soleness struct {
	shards int             // of the outbox, if all are this relay's share; otherwise 0
	ctx    context.Context //nolint:containedctx // ends with that time; nil outside of it
	end    context.CancelFunc
}

// allow takes the relay's share. A smaller share ends that time before a shard is released, because the answer to that may get lost.
func (s *soleness) allow(share, shards int) {
	if s.shards = shards; share < shards {
		s.shards = 0
	}
}

// note begins or ends that time. It also ends with right, before another relay may send.
func (s *soleness) note(right context.Context, owned int) {
	sole := owned > 0 && owned == s.shards
	if s.ctx != nil && (!sole || s.ctx.Err() != nil) {
		s.end()
		s.ctx = nil
	}
	if s.ctx == nil && sole && right.Err() == nil {
		s.ctx, s.end = context.WithCancel(right)
	}
}
