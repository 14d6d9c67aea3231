package outbox

import "context"

// soleness is the time in which a relay has every shard. No other relay sends then, so on PostgreSQL alone the readers in its
// process need no notifications.
type soleness struct {
	shards int             // how many the outbox has, if this relay's share is all of them; otherwise 0
	ctx    context.Context //nolint:containedctx // ends with soleness; nil while another relay may send
	end    context.CancelFunc
}

// allow stores the relay's share. A smaller share ends soleness before a shard is released, because the answer to the release may get lost.
func (s *soleness) allow(share, shards int) {
	if s.shards = shards; share < shards {
		s.shards = 0
	}
}

// note begins or ends soleness. Soleness also ends with the context right, before another relay may send.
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
