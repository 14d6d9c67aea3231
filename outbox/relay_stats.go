package outbox

import (
	"errors"
	"math"
	"sync/atomic"
	"time"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/outbox/internal/engine"
)

// Stats has a subscriber's counts since it was created, and its current state.
type Stats struct {
	Sent      int64 // receipts written
	Failed    int64 // batches with at least one event that was not acknowledged
	Fenced    int64 // receipts and parkings refused because another relay had taken the shard over
	Takeovers int64 // shards taken over from a relay whose lease had ended
	Swept     int64 // events that reads missed and the sweep found; alert on any value above 0
	Late      int64 // events that committed after events at higher positions had been read

	Parked      int64 // refusals after which an event was parked, to be tried again
	Quarantined int64 // events that were refused too often
	Blocked     int64 // events parked behind another of their key, or because their aggregate is paused
	Scheduled   int64 // events parked until they are due
	Released    int64 // blocked events that were read again to be sent

	// Attempts counts the events that the publisher tried to send. Each attempt has one of four results. Acknowledged: the broker
	// took the event. Refused: the broker refused it permanently. Unavailable: its topic takes no events. Unknown: the event may
	// have arrived, and is sent again.
	Attempts, Acknowledged, Refused, Unavailable, Unknown int64

	Retries        int64 // attempts after an event's first, for any reason
	LeaseLosses    int64 // own leases that could not be renewed in time
	DatabaseErrors int64 // statements that failed
	Sweeps         int64 // safety sweeps done
	WakeUps        int64 // notifications of new events

	// BatchSizes counts the events in each batch. The buckets are 1, 2, 5, 10 and so on up to 5000.
	BatchSizes Histogram

	// Latency is the time in seconds from an event's insert to its acknowledgement, by the database's clock. It excludes
	// scheduled events, which wait on purpose. The buckets range from 5 ms to 30 min.
	Latency Histogram

	// ClockOffset is how far the database's clock is ahead of this process's clock. Each renewal of the lease measures it, to
	// within half its round trip. Only Latency uses it.
	ClockOffset time.Duration

	Events int64 // events in memory: read, but without a receipt or a parked row yet
	Bytes  int64 // size of the events in memory
	Shards int64 // shards that the relay owns
	Held   int64 // topics that are held at the moment

	// Unanswered is the longest time for which a topic has had events at the publisher without an answer to any of them. It grows
	// while a Publish hangs, and is updated at least once a second. The relay logs an error at 15 s.
	Unanswered time.Duration

	Registered bool // the relay has a lease
	StandsBy   bool // Debezium is the carrier, so the relay has no lease and only fires timers
	Listens    bool // DirectURL is set, so the relay listens for wake-ups
	Connected  bool // the connection for wake-ups is open

	// DatabaseFails is true from a failed statement of the relay until the next successful one.
	DatabaseFails bool

	// SendsFail is true while events in memory wait because a send to their topic has failed. Parked events do not count.
	SendsFail bool

	// Alive is false if the relay's loop is stuck, and then only a restart helps. The loop is stuck after three times Lease or
	// three times MaxBackoff without a step, whichever is longer, and at least 15 s. An outage of the database or the broker does
	// not stop the loop. Alive is true before Subscribe and after the relay has ended.
	Alive bool
}

// Histogram counts observations in fixed buckets.
type Histogram struct {
	Bounds []float64 // upper bounds, inclusive and ascending
	Counts []uint64  // observations in each bucket, not cumulative; an extra last bucket counts those above all bounds
	Sum    float64   // of all observations
}

// Stats returns the counts so far.
func (s *Subscriber) Stats() Stats {
	c := s.stats
	moved := c.movedAt.Load()
	return Stats{
		Sent: c.sent.Load(), Failed: c.failed.Load(), Fenced: c.fenced.Load(), Takeovers: c.takeovers.Load(), Swept: c.swept.Load(),
		Late: c.late.Load(), Parked: c.parked.Load(), Quarantined: c.quarantined.Load(), Blocked: c.blocked.Load(),
		Scheduled: c.scheduled.Load(), Released: c.released.Load(),
		Attempts: c.attempts.Load(), Acknowledged: c.acknowledged.Load(), Refused: c.refused.Load(),
		Unavailable: c.unavailable.Load(), Unknown: c.unknown.Load(), Retries: c.retries.Load(),
		LeaseLosses: c.leaseLosses.Load(), DatabaseErrors: c.databaseErrors.Load(), Sweeps: c.sweeps.Load(), WakeUps: c.wakeUps.Load(),
		BatchSizes: c.batchSizes.snapshot(), Latency: c.latency.snapshot(), ClockOffset: time.Duration(c.clockOffset.Load()),
		Events: c.events.Load(), Bytes: c.bytes.Load(), Shards: c.shards.Load(), Held: c.held.Load(),
		Unanswered: time.Duration(c.unanswered.Load()),
		Registered: c.registered.Load() > 0, StandsBy: c.standsBy.Load(), Listens: s.config.DirectURL != "", Connected: c.connected.Load() > 0,
		DatabaseFails: s.databaseDown.Load(), SendsFail: c.failing.Load() > 0,
		Alive: moved == 0 || time.Since(c.made)-time.Duration(moved) < s.stillFor,
	}
}

// counters holds the values behind Stats, for all sessions of a subscriber.
type counters struct {
	sent, failed, fenced, takeovers, swept, late          atomic.Int64
	parked, quarantined, blocked, scheduled, released     atomic.Int64
	attempts, acknowledged, refused, unavailable, unknown atomic.Int64
	retries, leaseLosses, databaseErrors, sweeps, wakeUps atomic.Int64
	events, bytes, shards, held, registered, connected    atomic.Int64

	clockOffset atomic.Int64 // nanoseconds
	unanswered  atomic.Int64 // nanoseconds
	failing     atomic.Int64 // sessions
	movedAt     atomic.Int64 // when the loop last moved, in nanoseconds since made; 0 = there is none
	standsBy    atomic.Bool
	made        time.Time

	batchSizes, latency *histogram
}

func newCounters() *counters {
	return &counters{made: time.Now(), batchSizes: newHistogram(batchBounds), latency: newHistogram(secondBounds)}
}

// moved records that the relay's loop has made a step.
func (c *counters) moved() { c.movedAt.Store(int64(time.Since(c.made))) }

// ended records that the loop has ended.
func (c *counters) ended() { c.movedAt.Store(0) }

// clock records the offset of the database's clock, which was read between sent and received.
func (c *counters) clock(database, sent, received time.Time) {
	c.clockOffset.Store(int64(database.Sub(sent.Add(received.Sub(sent) / 2))))
}

// tally counts the verdicts of a batch that has ended.
func (c *counters) tally(b *engine.Batch) {
	c.batchSizes.observe(float64(len(b.Items)))
	offset := time.Duration(c.clockOffset.Load())
	for n, v := range b.Verdicts {
		i := b.Items[n]
		if errors.Is(v.Err, event.ErrNotAttempted) {
			continue
		}
		c.attempts.Add(1)
		if i.Attempts > 1 || i.Parked != nil && i.Parked.Attempts > 0 {
			c.retries.Add(1)
		}
		switch {
		case v.Err == nil:
			c.acknowledged.Add(1)
			if i.Parked == nil || i.Parked.State != engine.StateScheduled {
				took := v.At.Add(offset).Sub(i.CreatedAt)
				c.latency.observe(max(0, took.Seconds()))
			}
		case event.IsPermanent(v.Err):
			c.refused.Add(1)
		case errors.Is(v.Err, event.ErrTopicUnavailable):
			c.unavailable.Add(1)
		default:
			c.unknown.Add(1)
		}
	}
}

// gauges has the state of one session at one moment.
type gauges struct{ events, bytes, shards, held, unanswered, failing int64 }

// show adds the change of one session's gauges to the totals.
func (c *counters) show(was, now gauges) {
	c.events.Add(now.events - was.events)
	c.bytes.Add(now.bytes - was.bytes)
	c.shards.Add(now.shards - was.shards)
	c.held.Add(now.held - was.held)
	c.failing.Add(now.failing - was.failing)
	c.unanswered.Add(now.unanswered - was.unanswered)
}

// Upper bounds of the buckets in Stats, ascending. One more bucket counts the observations above the last bound.
var (
	batchBounds  = []float64{1, 2, 5, 10, 20, 50, 100, 200, 500, 1000, 2000, 5000}
	secondBounds = []float64{.005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30, 60, 300, 1800}
)

// histogram takes observations from many goroutines without a lock. A concurrent snapshot may miss a part of the latest
// observation.
type histogram struct {
	bounds []float64
	counts []atomic.Uint64
	sum    atomic.Uint64 // bits of a float64
}

func newHistogram(bounds []float64) *histogram {
	return &histogram{bounds: bounds, counts: make([]atomic.Uint64, len(bounds)+1)}
}

func (h *histogram) observe(value float64) {
	n := 0
	for n < len(h.bounds) && value > h.bounds[n] {
		n++
	}
	h.counts[n].Add(1)
	for {
		old := h.sum.Load()
		if h.sum.CompareAndSwap(old, math.Float64bits(math.Float64frombits(old)+value)) {
			return
		}
	}
}

func (h *histogram) snapshot() Histogram {
	s := Histogram{Bounds: h.bounds, Counts: make([]uint64, len(h.counts)), Sum: math.Float64frombits(h.sum.Load())}
	for n := range h.counts {
		s.Counts[n] = h.counts[n].Load()
	}
	return s
}
