package health

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/internal/admin/findings"
	"github.com/millrace-go/millrace/internal/admin/inboxstore"
	"github.com/millrace-go/millrace/internal/admin/outboxstore"
	"github.com/millrace-go/millrace/internal/admin/poison"
	"github.com/millrace-go/millrace/internal/admin/reading"
	"github.com/millrace-go/millrace/internal/admin/stuck"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/internal/status/progress"
	"github.com/millrace-go/millrace/internal/status/unfinished"
	"github.com/millrace-go/millrace/retention"
)

const (
	// present is the time over which a pace is measured. An event that has waited longer belongs to a backlog.
	present = 10 * time.Second
	// standstill is how long a consumer may do nothing before the verdict asks for a person.
	standstill = time.Minute
	// tooOld is the age at which a waiting event needs a person at any pace. The alert rules use the same.
	tooOld = progress.TooOld
	// maxPending is where outboxdb.WaitingSQL stops counting.
	maxPending = 100_000
)

// Flow is the state of the whole path, read at a bounded cost.
type Flow struct {
	Written, Sent, Handled, Failed  int64 // in the last minute
	SentEstimated, HandledEstimated bool

	Pending, Quarantined  int64
	AtLeast               bool // more events may be pending
	Oldest                time.Duration
	LastSent, LastCleaned *time.Time
	LiveRelays            int
	Relays                []outboxstore.RelayStatus
	Held                  []admintype.HeldTopic
	Paused                []admintype.Pause
	PausedConsumers       []inboxstore.Pause
	Consumers             []Consumer
	Replays               []Replay
	Runs                  []findings.Summary
	Timers                unfinished.Timers
	Series                unfinished.Series
	Calls                 []unfinished.Calls
	Stuck                 []stuck.Event
	Unconsumed            []poison.Topic // they have events and no consumer
	Now                   time.Time      // by the database's clock
	Alone                 bool           // PostgreSQL is the broker

	waits      []progress.Wait
	troubled   []progress.Wait  // those that need a person
	skips      []roster.Skipped // of types that have a route now
	upkeep     retention.Pace
	cursors    []progress.Consumer
	sending    pace
	unowned    int // shards
	heartbeats []progress.Heartbeats
}

// pace is the events of the present, and the seconds since the first of them. So work that has just begun shows its full speed.
type pace struct {
	events  int64
	seconds float64
}

func (p pace) perSecond() float64 { return float64(p.events) / max(p.seconds, 1) }

// Replay is one of the latest replays.
type Replay struct {
	ID, State, Actor, Reason string
	At                       time.Time

	stopReason string
}

func (f *Flow) read(ctx context.Context, r *reading.Reader) {
	var oldest float64
	var complete bool
	end := r.Now.Unix() + 1
	r.Row(ctx, r.File("sent"), []any{r.Now, present.Seconds()}, &f.Sent, &complete, &f.LastSent, &f.sending.events, &f.sending.seconds)
	f.readConsumers(ctx, r)
	r.Row(ctx, outboxdb.WaitingSQL, nil, &f.Pending, &oldest, new(bool))
	f.Now, f.Oldest, f.SentEstimated = r.Now, seconds(oldest), !complete
	r.Row(ctx, r.File("control"), nil, &f.Quarantined, &f.LastCleaned, &f.unowned)
	f.Written = r.Written(ctx, 60, end-60)[end-60]
	f.Replays = reading.Rows(ctx, r, r.File("replays"), func(j *Replay) []any {
		return []any{&j.ID, &j.State, &j.Actor, &j.Reason, &j.At, &j.stopReason}
	})
}

func (f *Flow) readConsumers(ctx context.Context, r *reading.Reader) {
	paces := reading.Rows(ctx, r, r.File("pace"), func(c *Consumer) []any {
		return []any{&c.Name, &c.Topic, &c.pace.events, &c.pace.seconds}
	}, r.Now, present.Seconds())
	failing := reading.Rows(ctx, r, r.File("failing"), func(c *Consumer) []any {
		return []any{&c.Name, &c.Topic, &c.failed, &c.newlyFailed}
	}, r.Now)
	f.Consumers = reading.Rows(ctx, r, r.File("consumers"), func(c *Consumer) []any {
		return []any{&c.Name, &c.Topic, &c.LastActive, &c.forgotten, &c.storesOffsets}
	})
	f.heartbeats = reading.Rows(ctx, r, progress.HeartbeatsSQL, (*progress.Heartbeats).Fields)
	type reason struct {
		consumer string
		limited  bool
	}
	occupied := reading.Rows(ctx, r, r.File("occupied"), func(o *reason) []any { return []any{&o.consumer, &o.limited} }, r.Now, present.Seconds())
	listed := map[[2]string]*Consumer{}
	for n, c := range f.Consumers {
		listed[[2]string{c.Name, c.Topic}] = &f.Consumers[n]
		f.Consumers[n].limited, f.Consumers[n].calling = slices.Contains(occupied, reason{c.Name, true}), slices.Contains(occupied, reason{c.Name, false})
	}
	of := func(name, topic string) *Consumer { return cmp.Or(listed[[2]string{name, topic}], new(Consumer)) }
	for _, c := range paces {
		of(c.Name, c.Topic).pace = c.pace
	}
	for _, c := range failing {
		of(c.Name, c.Topic).failed, of(c.Name, c.Topic).newlyFailed = c.failed, c.newlyFailed
		f.Failed += c.failed
	}
	for _, h := range r.Handled(ctx, r.Now.Unix()-59, r.Now.Unix()+1) {
		c := of(h.Consumer, h.Topic)
		c.Handled, c.Estimated, c.working = h.Events, h.Estimated, h.Events > 0 || h.Skipping
		f.Handled, f.HandledEstimated = f.Handled+h.Events, f.HandledEstimated || h.Estimated
	}
}

// Waiting returns the number of events that consumers have parked or blocked.
func (f Flow) Waiting() (events int64) {
	for _, c := range f.Consumers {
		events += c.Parked + c.Blocked
	}
	return events
}

// LastRun returns the newest of the listed reconciliations that is done, or nil.
func (f *Flow) LastRun() *findings.Summary {
	for i := range f.Runs {
		if f.Runs[i].State == reconciliation.RunDone {
			return &f.Runs[i]
		}
	}
	return nil
}

// Broker names the place where sent events wait for their consumers.
func (f Flow) Broker() string { return f.either("Kafka", "the log") }

// either returns the words that fit the broker.
func (f Flow) either(onKafka, alone string) string {
	if f.Alone {
		return alone
	}
	return onKafka
}

func seconds(n float64) time.Duration { return time.Duration(n * float64(time.Second)) }
