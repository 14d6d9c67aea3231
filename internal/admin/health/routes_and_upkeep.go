package health

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/millrace-go/millrace/internal/admin/poison"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/format/prose"
)

func (s *Source) readSkips(ctx context.Context, f *Flow) (err error) {
	f.skips, err = roster.Skips(ctx, s.db, s.schema, roster.SkipFilter{Routed: true, Most: maxSkips, Types: maxSkipTypes})
	return err
}

func (f *Flow) skippedEvents() []Concern {
	if len(f.skips) == 0 {
		return nil
	}
	var all int64
	var symptoms, texts []string
	capped := false
	for _, s := range f.skips {
		events := fmt.Sprint(s.Events)
		if s.Events == maxSkips {
			events, capped = "at least "+events, true
		}
		all += s.Events
		symptoms = append(symptoms, prose.Number(s.Events)+" of type "+s.Type+" in "+s.Consumer+".")
		texts = append(texts, fmt.Sprintf("consumer %s has skipped %s events of type %q, and now has a route for it: %s", s.Consumer, events, s.Type, s.Remedy()))
	}
	if len(f.skips) == maxSkipTypes {
		texts, capped = append(texts, "see all types with: millrace inbox stats"), true
	}
	c := Concern{Tone: "bad", Title: prose.Count(all, "skipped event") + " with a route", Link: link("consumers"), Command: "inbox stats", Symptoms: Few(symptoms),
		Detail:  `They came before their consumer had its route, so they have had no effect. See them with "millrace inbox stats".`,
		Outlook: "When you refill or dismiss them."}
	if capped {
		c.Title = "At least " + c.Title
	}
	c.report = "Of these, " + strings.Join(texts, "; ")
	return []Concern{c}
}

// readUnconsumed finds nothing on Kafka, where other services may read a topic.
func (s *Source) readUnconsumed(ctx context.Context, f *Flow) (err error) {
	if f.Alone {
		f.Unconsumed, err = poison.UnconsumedTopics(ctx, s.db, s.schema)
	}
	return err
}

func (f *Flow) unconsumedTopics() []Concern {
	if len(f.Unconsumed) == 0 {
		return nil
	}
	c := Concern{Tone: "warn", Title: prose.Count(len(f.Unconsumed), "topic") + " without a consumer", Link: link("consumers"),
		Outlook: "When a consumer reads them, or you have forgotten the topic and retention has deleted its events."}
	var topics []string
	for _, topic := range f.Unconsumed {
		topics, c.lines = append(topics, topic.String()), append(c.lines, Line{"Topic has no consumer: " + topic.Topic, "lag"})
	}
	c.Detail = "Nobody consumes " + some(topics, ", ") + ". " + poison.Advice(f.Unconsumed) + "."
	c.report = c.Detail
	if remedy := poison.Remedy(f.Unconsumed); remedy != "" { // the console cuts a long detail
		c.Detail = "Nobody consumes " + some(topics, ", ") + ". Poison messages are failed events."
		c.Outlook = "Not by itself. " + remedy + "."
	}
	return []Concern{c}
}

// A stage of upkeep is behind if it is this late and no faster than this share of the writers. The alert MillraceUpkeepBehind has
// the same limits.
const (
	upkeepLate  = 6 * time.Hour
	upkeepShare = 0.9
)

func (s *Source) readUpkeep(ctx context.Context, f *Flow) (err error) {
	f.upkeep, err = s.cleaner.Pace(ctx)
	return err
}

func (e *examination) upkeepPace(context.Context) Result {
	f := &e.in.Flow
	if late := max(f.upkeep.Unproven, f.upkeep.Overdue); late > upkeepLate {
		return ok("%s; upkeep is %s late, and does not fall further behind", f.upkeepRates(), prose.Span(late))
	}
	return ok("%s; upkeep is on time", f.upkeepRates())
}

func (f *Flow) upkeepRates() string {
	if f.upkeep.Written+f.upkeep.Proven+f.upkeep.Deleted == 0 {
		return "No cleaner has measured a flow of events"
	}
	return fmt.Sprintf("Events a second: %.1f written, %.1f proven, %.1f deleted", f.upkeep.Written, f.upkeep.Proven, f.upkeep.Deleted)
}

// Upkeep returns the concern of a reconciliation or a retention that is behind.
func (f Flow) Upkeep() []Concern {
	c := Concern{Tone: "warn", Link: link("reconciliation"), Command: "doctor", Outlook: "When upkeep keeps the pace of the writers."}
	switch pace, slow := f.upkeep, upkeepShare*f.upkeep.Written; {
	case pace.Unproven > upkeepLate && pace.Proven <= slow:
		c.Title = "Reconciliation is " + prose.Span(pace.Unproven) + " behind"
		c.Detail = fmt.Sprintf("An event has waited %s for a reconciliation, so the tables grow. Turn on Upkeep in a service or use: "+
			"millrace run --roles reconcile,retention. If one of them runs, read its log", prose.Span(pace.Unproven))
	case pace.Overdue > upkeepLate && pace.Deleted <= slow:
		c.Title, c.Link = "Retention is "+prose.Span(pace.Overdue)+" behind", link("retention")
		c.Detail = fmt.Sprintf("Events are %s past their age, so the tables grow. Check that a cleaner runs, and see why rows stay: "+
			"millrace retention run --dry-run", prose.Span(pace.Overdue))
	default:
		return nil
	}
	c.report = f.upkeepRates() + ". " + c.Detail
	return []Concern{c}
}
