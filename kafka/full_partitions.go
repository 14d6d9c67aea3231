package kafka

// A partition is full when keyqueue holds as many of its unhandled records as it may. Fetching then waits, or pauses this partition.

import (
	"context"
	"slices"
	"time"

	"github.com/millrace-go/millrace/internal/transport/keyqueue"
)

// patience is how long fetching waits for a full partition before it continues with the other partitions.
const patience = 100 * time.Millisecond

// makeRoom waits briefly for full partitions and then pauses them, so that they do not block the other partitions. If all partitions are
// full, makeRoom waits and pauses none: a pause would help no other partition, and it discards the records that the client has
// prefetched. makeRoom returns when waitCtx ends. The contexts ctx and polling are those of poll.
func (s *groupSubscription) makeRoom(ctx, polling, waitCtx context.Context) {
	var late <-chan time.Time
	for full := s.full(); len(full) > 0; full = s.full() {
		if late == nil && s.hasOthers(full) {
			late = time.After(patience)
		}
		select {
		case <-s.workers.Drained():
		case <-late:
			for _, p := range full {
				p.Restock()
			}
			s.keepFetched(ctx, polling)
			for _, p := range full {
				s.pause(p)
			}
			late = nil // keepFetched may have filled further partitions
		case <-waitCtx.Done():
			return
		}
	}
}

func (s *groupSubscription) full() []*keyqueue.Partition {
	s.mu.Lock()
	defer s.mu.Unlock()
	var full []*keyqueue.Partition
	for _, p := range s.partitions {
		if p.IsFull() {
			full = append(full, p)
		}
	}
	return full
}

// hasOthers reports whether the member may have partitions that are not full.
func (s *groupSubscription) hasOthers(full []*keyqueue.Partition) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(full) != len(s.readOffsets)
}

// keepFetched moves the records that the client has prefetched into the partitions, as far as the full ones take them. A pause would
// discard those records, and after the pause they would wait for the running fetch, and so for up to fetchWait.
func (s *groupSubscription) keepFetched(ctx, polling context.Context) {
	refuses := func(p *keyqueue.Partition) bool { return !p.TakesFetched() }
	for left := int(s.client.BufferedFetchRecords()); left > 0; left -= s.config.MaxInFlight {
		if full := s.full(); len(full) == 0 || slices.ContainsFunc(full, refuses) {
			return
		}
		fetches := s.client.PollRecords(nil, min(left, s.config.MaxInFlight)) //nolint:staticcheck // nil means not to wait
		s.dispatch(ctx, fetches)
		s.client.AllowRebalance()
		s.renew(polling, fetches) // the client reports some errors only once, so poll would never see them
	}
}

// pause stops fetching until the partition has room. The client discards the records that it has prefetched.
func (s *groupSubscription) pause(p *keyqueue.Partition) {
	which := map[string][]int32{s.topic: {p.Number()}}
	p.Pause(func() { s.client.PauseFetchPartitions(which) }, func() { s.client.ResumeFetchPartitions(which) })
}
