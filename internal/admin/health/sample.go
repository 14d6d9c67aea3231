package health

import (
	"cmp"
	"context"
	"math"
	"math/bits"
	"slices"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/admin/reading"
	"github.com/millrace-go/millrace/internal/status/progress"
)

const (
	levels        = 120 // bars in a chart of waiting events
	shortestChart = 2 * time.Minute
	// A chart leaves out shorter waits. One sampled event in flight would otherwise look like a backlog.
	shortestWait = 3 * time.Second
)

// Sample follows some events of the outbox on their way. Their times tell how many events waited at any moment, so a verdict needs
// no history of its own. The cost does not depend on the size of the outbox.
type Sample struct {
	events    []sampled
	aside     []wait  // the events that are parked or blocked now, which are too few for a sample, and may come from other outboxes
	from, now float64 // Unix seconds, like all its times
}

// sampled is one event that stands for weight events.
type sampled struct {
	weight    int64
	topic     string
	due, sent float64 // sent is 0 while it waits
	partition int32
	offset    int64
	consumers pq.StringArray
	received  pq.Float64Array // by each of consumers

	began, ended pq.Float64Array // its finished waits in inboxes
}

// Unfinished keeps the reading fresh while the outbox has a backlog, and for a minute after that, while the consumers take it up.
func (s Sample) Unfinished() bool {
	return slices.ContainsFunc(s.events, func(e sampled) bool {
		until := cmp.Or(e.sent, s.now)
		return until-e.due > shortestWait.Seconds() && until > s.now-60
	})
}

// read samples three ranges: the events before the period, which may still have waited in it, the period, and the present.
func (s *Sample) read(ctx context.Context, r *reading.Reader, period time.Duration) {
	s.now = float64(r.Now.UnixMicro()) / 1e6
	s.from = s.now - period.Seconds()
	edges := r.Positions(ctx, 0, int64(s.from), r.Now.Add(-present).Unix(), r.Now.Add(time.Hour).Unix())
	if r.Err != nil {
		return
	}
	slices.Sort(edges) // a clock that was set back can disorder them
	var strides []int64
	for n, most := range []int64{128, 1024, 256} {
		// A power of two changes seldom, so that two readings choose the same events.
		strides = append(strides, 1<<bits.Len64(uint64((edges[n+1]-edges[n])/most)))
	}
	s.events = reading.Rows(ctx, r, r.File("sample"), func(e *sampled) []any {
		return []any{&e.weight, &e.topic, &e.due, &e.sent, &e.partition, &e.offset, &e.consumers, &e.received, &e.began, &e.ended}
	}, pq.Array(edges[:3]), pq.Array(edges[1:]), pq.Array(strides))
	r.Row(ctx, "select {{by_index}}", nil, new(string))
	s.aside = reading.Rows(ctx, r, r.File("aside"), func(w *wait) []any { return []any{&w.events, &w.from} }, progress.MaxWaiting)
}

// Pending estimates how many events are not sent.
func (s Sample) Pending() int64 { return s.unsent(func(string) bool { return true }).events }

// unsent returns the backlog of some topics in the outbox, with the paces at which their events come and go.
func (s Sample) unsent(topics func(string) bool) (b backlog) {
	var out pace
	for _, e := range s.events {
		if !topics(e.topic) {
			continue
		}
		if e.sent == 0 {
			b.events, b.oldest = b.events+e.weight, max(b.oldest, seconds(s.now-e.due))
		} else if age := s.now - e.sent; age < present.Seconds() {
			out = pace{out.events + e.weight, max(out.seconds, age)}
		}
		if age := s.now - e.due; age >= 0 && age < present.Seconds() {
			b.in += float64(e.weight) / present.Seconds()
		}
		b.estimated = b.estimated || e.sent == 0 && e.weight > 1
	}
	b.out = out.perSecond()
	return b
}

// unreadBy reports whether the event is in the broker, and the consumer has yet to read it.
func (e sampled) unreadBy(c Consumer) bool {
	if e.topic != c.Topic || slices.Contains(e.consumers, c.Name) {
		return false
	}
	return c.unreadSince > 0 && e.sent >= c.unreadSince || slices.ContainsFunc(c.Partitions, func(p progress.Partition) bool {
		return p.Partition == e.partition && e.offset >= p.Next()
	})
}

// wait is the time that some events spent at one place.
type wait struct {
	events      int64
	from, until float64
}

// Level is the number of events that waited at a time in Unix seconds.
type Level struct{ At, Events int64 }

// Levels returns how many events waited in the outbox, and how many waited for each of the consumers: unread, parked or blocked.
// They begin shortly before the first wait of the period, so that an incident of five minutes is more than a sliver.
func (s Sample) Levels(consumers []Consumer) (unsent, unfinished []Level) {
	var inOutbox, atConsumers []wait
	first := s.now
	add := func(to *[]wait, w wait) {
		if w.until > s.from && min(w.until, s.now)-w.from >= shortestWait.Seconds() {
			*to, first = append(*to, w), min(first, w.from)
		}
	}
	for _, e := range s.events {
		add(&inOutbox, wait{e.weight, e.due, cmp.Or(e.sent, math.Inf(1))})
		if e.sent == 0 {
			continue
		}
		for _, at := range e.received {
			add(&atConsumers, wait{e.weight, e.sent, at})
		}
		for n, from := range e.began {
			add(&atConsumers, wait{e.weight, from, e.ended[n]})
		}
		for _, c := range consumers {
			if e.unreadBy(c) {
				add(&atConsumers, wait{e.weight, e.sent, math.Inf(1)})
			}
		}
	}
	for _, w := range s.aside {
		add(&atConsumers, wait{w.events, w.from, math.Inf(1)})
	}
	length := s.now - s.from
	if first < s.now {
		length = min(length, max(1.25*(s.now-first), shortestChart.Seconds()))
	}
	return s.levels(inOutbox, length), s.levels(atConsumers, length)
}

func (s Sample) levels(waits []wait, length float64) (all []Level) {
	for n := range levels {
		at, events := s.now-length*float64(levels-1-n)/(levels-1), int64(0)
		for _, w := range waits {
			if w.from <= at && at < w.until {
				events += w.events
			}
		}
		all = append(all, Level{int64(at), events})
	}
	return all
}
