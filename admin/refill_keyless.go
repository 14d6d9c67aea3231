package admin

import (
	"context"

	"github.com/millrace-go/millrace/admin/internal/refill"
	"github.com/millrace-go/millrace/internal/consumer/columns"
	"github.com/millrace-go/millrace/internal/format/prose"
)

// keyless finds out whether a topic's events without a key were sent in order. That is so if most of them share a shard, as those of a
// pipeline's Publisher do. It cannot demand all, because a correction can lie in any shard. It also counts the events that the consumer
// has, so that an interrupted refill continues in the same way.
type keyless struct {
	seen, lacking int64
	byShard       map[int16]int64
	most          int64 // in one shard
}

func (k *keyless) note(events []refill.Event) {
	for _, e := range events {
		if e.Key == nil {
			k.byShard[e.Shard]++
			k.most, k.seen = max(k.most, k.byShard[e.Shard]), k.seen+1
		}
	}
}

// lineUpKeyless lists the events without a key under one key, if they have an order. Others need not wait for each other.
func (p *refillPlan) lineUpKeyless() {
	if p.keyless.most < 2 || 2*p.keyless.most <= p.keyless.seen || p.request.replacesRows() {
		return
	}
	p.inbox.Ordered = true
	listed, noKey, byKey := p.keys, columns.NoKey, map[string]*lostKey{}
	p.keys = nil
	for _, k := range listed {
		if k.key != nil {
			p.keys = append(p.keys, k)
			continue
		}
		k.events[0].Key = &noKey
		p.list(byKey, k.events[0])
	}
}

func (p *refillPlan) warnOfUnordered() {
	if p.keyless.lacking > 0 && !p.inbox.Ordered {
		p.warn("The refill has %s without a key. Such events run in any order, and newer ones do not wait for them.", prose.Count(p.keyless.lacking, "event"))
	}
}

// paceKeyless applies MaxWaiting among the events of lineUpKeyless, which can be the whole topic. It gives them to the consumer in
// parts, and leaves the last part in k.
func (r *refillRun) paceKeyless(ctx context.Context, c *chunk, k *lostKey) error {
	if k.key == nil || *k.key != columns.NoKey || r.request.Handled {
		return nil
	}
	for {
		if err := r.awaitAhead(ctx); err != nil { // an interrupted refill may have left a part too
			return err
		}
		if err := r.wait(ctx); err != nil || len(k.events) <= r.room {
			return err
		}
		part := k.events[:r.room]
		k.events, r.room = k.events[r.room:], 0
		if err := r.extend(ctx, c, part); err != nil {
			return err
		}
		if err := r.flush(ctx, c); err != nil {
			return err
		}
		if err := r.inbox.SendAhead(ctx, r.order.Place(part[len(part)-1])); err != nil {
			return err
		}
	}
}

// awaitAhead waits until the consumer has finished a part of paceKeyless.
func (r *refillRun) awaitAhead(ctx context.Context) error {
	for {
		if has, err := r.inbox.HasAhead(ctx); err != nil || !has {
			return err
		}
		if err := r.pause(ctx); err != nil {
			return err
		}
	}
}
