package console

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/inspect"
	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/outbox"
)

// flow is the state of the whole path, read at a bounded cost.
type flow struct {
	Written, Sent, Handled, Failed int64 // in the last minute

	Pending, Quarantined  int64
	AtLeast               bool // more events may be pending
	Oldest                time.Duration
	LastSent, LastCleaned *time.Time
	LiveRelays            int
	Relays                []outbox.RelayStatus
	Held                  []outbox.HeldTopic
	Paused                []outbox.Pause
	Consumers             []consumer
	Replays               []listedReplay
	Runs                  []ledger.Summary
}

type listedReplay struct {
	ID, State, Actor, Reason string
	At                       time.Time
}

func (c *console) flow(ctx context.Context, p *page) (flow, error) {
	return shared(ctx, c, p, "flow", briefly, func(ctx context.Context) (f flow, err error) {
		if err = c.read(ctx, func(r *reader) { f.read(ctx, r) }); err != nil {
			return f, err
		}
		var errs [4]error
		f.Relays, errs[0] = c.operator.Relays(ctx)
		f.Held, errs[1] = c.operator.Held(ctx)
		f.Paused, errs[2] = c.operator.Paused(ctx)
		f.Runs, errs[3] = c.ledger.Runs(ctx, 10)
		for _, relay := range f.Relays {
			if relay.Live {
				f.LiveRelays++
			}
		}
		f.AtLeast = f.Pending >= 100_000 || len(f.Held) > 0 // the bounds of inspect.WaitingSQL
		return f, cmp.Or(errs[:]...)
	})
}

func (f *flow) read(ctx context.Context, r *reader) {
	var oldest float64
	end := r.now.Unix() + 1
	r.row(ctx, inspect.WaitingSQL, nil, &f.Pending, &oldest, new(bool))
	f.Oldest = time.Duration(oldest * float64(time.Second))
	r.row(ctx, r.file("sent"), []any{r.now}, &f.Sent, &f.LastSent)
	r.row(ctx, r.file("control"), nil, &f.Quarantined, &f.LastCleaned)
	r.row(ctx, r.file("failed"), []any{pq.Array([]int64{end - 60}), 60}, &f.Failed)
	f.Written = r.written(ctx, 60, end-60)[end-60]
	f.Replays = rows(ctx, r, r.file("replays"), func(j *listedReplay) []any { return []any{&j.ID, &j.State, &j.Actor, &j.Reason, &j.At} })
	f.Consumers = rows(ctx, r, r.file("consumers"), func(c *consumer) []any {
		return []any{&c.Name, &c.Topic, &c.LastActive, &c.Parked, &c.Blocked, &c.forgotten}
	})
	for _, h := range r.handled(ctx, end-60, end) {
		f.Handled += h.events
		for i := range f.Consumers {
			if c := &f.Consumers[i]; c.Name == h.consumer && c.Topic == h.topic {
				c.Handled = h.events
			}
		}
	}
}

// lastRun returns the newest of the listed reconciliations that is done, or nil.
func (f *flow) lastRun() *ledger.Summary {
	for i := range f.Runs {
		if f.Runs[i].State == ledger.RunDone {
			return &f.Runs[i]
		}
	}
	return nil
}

// concern is a problem that an operator should act on.
type concern struct{ Tone, Title, Detail, Link string }

type overviewPage struct {
	consumersPage
	Concerns []concern
	Activity activity
	Hours    string
}

func (c *console) overview(ctx context.Context, p *page) (err error) {
	v := overviewPage{Hours: cmp.Or(p.filter("hours"), "1")}
	period, ok := periods[v.Hours]
	if !ok {
		return refusal{http.StatusBadRequest, fmt.Sprintf("hours %q must be 1, 6 or 24.", v.Hours)}
	}
	if v.consumersPage, err = c.readConsumers(ctx, p); err != nil {
		return err
	}
	v.Activity, err = shared(ctx, c, p, "activity "+v.Hours, longer, func(ctx context.Context) (activity, error) { return c.activity(ctx, period) })
	v.findConcerns()
	slices.SortStableFunc(v.Concerns, func(a, b concern) int { return cmp.Compare(a.Tone, b.Tone) }) // "bad" before "warn"
	p.Data = v
	return err
}

// standstill is how long an event may wait before the overview asks for a person.
const standstill = time.Minute

// findConcerns lists what needs a person, in the order of an event's path. It lists at most five concerns for each page.
func (v *overviewPage) findConcerns() {
	listed := map[string]int{}
	add := func(tone, title, detail, name string, pairs ...any) {
		switch listed[name]++; {
		case listed[name] <= 5:
			v.Concerns = append(v.Concerns, concern{tone, title, detail, link(name, pairs...)})
		case listed[name] == 6:
			v.Concerns = append(v.Concerns, concern{tone, "More on the page " + name, "", link(name)})
		}
	}
	f := v.Flow
	if f.LiveRelays == 0 && (f.Pending > 0 || f.LastSent != nil) {
		add("bad", "No relay is running", `Events wait in the outbox. Start your program, or "millrace run".`, "outbox")
	} else if f.Oldest > standstill {
		add("warn", "An event has waited "+span(f.Oldest)+" to be sent", "", "outbox")
	}
	if f.Quarantined > 0 {
		add("bad", count(f.Quarantined, "quarantined event"), "The relay has given up sending.", "outbox", "state", "quarantined")
	}
	for _, h := range f.Held {
		if h.Held && h.Reason != "paused" {
			add("bad", "Topic "+h.Topic+" is "+h.Reason, h.LastError, "outbox")
		}
	}
	for _, pause := range f.Paused {
		add("warn", "The "+pause.String()+" is paused", pause.Actor+": "+pause.Reason, "outbox")
	}
	if v.KafkaError != nil {
		add("bad", "Kafka cannot be read", v.KafkaError.Error(), "consumers")
	}
	for _, c := range v.Consumers {
		switch {
		case tone(c.State) == "bad":
			add("bad", "Consumer "+c.Name+": "+c.State, count(c.Lag, "unread event")+" in "+c.Topic, "consumers")
		case c.stuck:
			add("warn", "Consumer "+c.Name+" makes no progress", count(c.Lag, "unread event")+" in "+c.Topic, "consumers")
		}
	}
	if v.GroupsError != nil {
		add("bad", "The dead letters cannot be counted", v.GroupsError.Error(), "failures")
	}
	for _, g := range v.groups {
		add("bad", count(g.Count, "dead letter")+" in "+g.Consumer, g.LastError, "failures", "consumer", g.Consumer, "topic", g.Topic, "group", g.Fingerprint)
	}
	for _, j := range f.Replays {
		if j.State == "stopped" && v.Dead > 0 {
			add("warn", "A replay has stopped", j.Actor+": "+j.Reason, "replay", "id", j.ID)
		}
	}
	if len(f.Runs) > 0 && f.Runs[0].State == ledger.RunFailed {
		add("bad", "The last reconciliation failed", f.Runs[0].Error, "reconciliation")
	}
	if run := f.lastRun(); run != nil && run.Anomalies > 0 {
		add("bad", count(run.Anomalies, "open finding"), "The last reconciliation found differences.", "reconciliation")
	}
}
