package health

import (
	"context"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/internal/admin/findings"
	"github.com/millrace-go/millrace/internal/format/prose"
	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/internal/status/unfinished"
)

func (s *Source) readRuns(ctx context.Context, f *Flow) (err error) {
	f.Runs, err = findings.Runs(ctx, s.db, s.schema, 10)
	return err
}

func (f *Flow) findings() []Concern {
	run := f.LastRun()
	if run == nil || run.Anomalies == 0 {
		return nil
	}
	return []Concern{{Tone: "bad", Title: prose.Count(run.Anomalies, "open finding"), Link: link("reconciliation"), Command: "reconcile report",
		Detail: "The last reconciliation found differences.", Outlook: "When you repair or explain them."}}
}

func (f *Flow) failedRun() []Concern {
	if len(f.Runs) == 0 || f.Runs[0].State != reconciliation.RunFailed {
		return nil
	}
	return []Concern{{Tone: "warn", Title: "The last reconciliation failed", Link: link("reconciliation"), Command: "reconcile report",
		Detail: f.Runs[0].Error, Outlook: "When the next one succeeds."}}
}

func (f *Flow) quarantined() []Concern {
	if f.Quarantined == 0 {
		return nil
	}
	return []Concern{{Tone: "bad", Title: prose.Count(f.Quarantined, "quarantined event"), Link: link("outbox", "state", "quarantined"),
		lines:  []Line{{fmt.Sprintf("Quarantined events: %d.", f.Quarantined), "outbox list"}},
		Detail: "The relay has given up sending.", Outlook: "When you retry, skip or discard them."}}
}

func (s *Source) readTimers(ctx context.Context, f *Flow) (err error) {
	f.Timers, err = unfinished.CountTimers(ctx, s.db, s.schema, maxTimers)
	return err
}

func (e *examination) timers(context.Context) Result {
	return ok("none is refused or late; waiting (up to %d): %d", maxTimers, e.in.Flow.Timers.Waiting)
}

// stuckTimers returns the concerns of timers that should have fired.
func (f *Flow) stuckTimers() (found []Concern) {
	t, page := f.Timers, link("outbox")+"#timers"
	if t.Refused > 0 {
		found = append(found, Concern{Tone: "bad", Title: prose.Count(t.Refused, "refused timer"), Link: page, Command: "timers list",
			Detail:  "The outbox does not take their events. The oldest was due " + prose.Span(t.RefusedFor) + " ago.",
			Outlook: "When you remove the cause, or cancel them. The relays keep trying."})
	}
	if t.Late() {
		found = append(found, Concern{Tone: "bad", Title: prose.Count(t.Overdue, "overdue timer"), Link: page, Command: "timers list",
			Detail:  "The oldest was due " + prose.Span(t.OverdueFor) + ` ago. Check that a relay runs, and look for long transactions with "millrace doctor".`,
			Outlook: "When a relay can fire them."})
	}
	return found
}

func (s *Source) readSeries(ctx context.Context, f *Flow) (err error) {
	f.Series, err = unfinished.CountSeries(ctx, s.db, s.schema)
	return err
}

func (e *examination) series(context.Context) Result {
	return ok("none is overdue; waiting: %d", e.in.Flow.Series.Waiting)
}

func (f *Flow) overdueSeries() []Concern {
	if f.Series.Overdue == 0 {
		return nil
	}
	return []Concern{{Tone: "bad", Title: prose.Number(f.Series.Overdue) + " overdue series", Link: link("outbox") + "#series", Command: "timers list",
		Detail:  "A tick was due " + prose.Span(f.Series.OverdueFor) + " ago. Check that a running process declares the series, and read its log.",
		Outlook: `When a process ticks. If you have removed the series, run "millrace timers forget".`}}
}

func (s *Source) readCalls(ctx context.Context, f *Flow) (err error) {
	f.Calls, err = unfinished.CountCalls(ctx, s.db, s.schema, maxCallers)
	return err
}

// unknownCalls returns the concern of external calls that may or may not have taken effect.
func (f *Flow) unknownCalls() []Concern {
	var all int64
	var lines []string
	for _, t := range f.Calls {
		all, lines = all+t.Calls, append(lines, prose.Number(t.Calls)+" in "+t.Consumer+".")
	}
	if all == 0 {
		return nil
	}
	return []Concern{{Tone: "bad", Title: prose.Count(all, "external call") + " with an unknown outcome", Link: link("failures") + "#calls",
		Command: "calls list", Symptoms: Few(lines),
		Detail: "They may have taken effect. Ask the other system about their idempotency keys.", Outlook: "When you record their outcomes, or replay their events."}}
}

// choices lists the pauses. They are no faults, but must not be forgotten.
func choices(in *Inflow) (found []Concern) {
	by := func(actor, reason string, since time.Time) string {
		return actor + ", " + prose.Span(max(in.Flow.Now.Sub(since), time.Second)) + " ago: " + reason
	}
	for _, p := range in.Flow.PausedConsumers {
		var lag backlog
		for _, c := range in.Consumers {
			if c.Name == p.Consumer {
				lag.events += c.Lag
			}
		}
		c := Concern{Tone: "plain", Title: "Consumer " + p.Consumer + " is paused", Detail: by(p.By.Actor, p.By.Reason, p.Since), Link: link("consumers")}
		if lag.events > 0 {
			c.Title, c.Command = c.Title+"; "+lag.waiting(), "lag"
		}
		found = append(found, c)
	}
	for n, p := range in.Flow.Paused {
		if n == maxSymptoms {
			return append(found, Concern{Tone: "plain", Title: prose.Count(len(in.Flow.Paused)-n, "more pause"), Link: link("outbox"), Command: "outbox stats"})
		}
		c := Concern{Tone: "plain", Title: "The " + p.String() + " is paused", Detail: by(p.Actor, p.Reason, p.PausedAt), Link: link("outbox")}
		if p.Topic != "" {
			c.lines = []Line{in.Flow.heldLine(p.Topic, "paused", p.PausedAt)}
		}
		found = append(found, c)
	}
	return found
}
