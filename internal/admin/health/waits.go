package health

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"fmt"
	"slices"
	"time"

	"github.com/millrace-go/millrace/internal/admin/grouplag"
	"github.com/millrace-go/millrace/internal/admin/reading"
	"github.com/millrace-go/millrace/internal/admin/stuck"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/prose"
	"github.com/millrace-go/millrace/internal/status/progress"
)

//go:embed sql/finished.sql
var finishedSQL string

// readWaits finds the stuck events. It also finds the consumers whose events have waited long in the inbox, or that have more events
// there than they finish in a minute.
func (s *Source) readWaits(ctx context.Context, f *Flow) (err error) {
	if f.Stuck, err = stuck.Visible(ctx, s.db, s.schema, stuck.Filter{}); err != nil {
		return err
	}
	if f.waits, err = progress.Waits(ctx, s.db, s.schema); len(f.waits) == 0 {
		return err
	}
	var forgotten grouplag.Forgotten
	err = postgres.Tx{ReadOnly: true, Planning: postgres.Uncompiled}.Run(ctx, s.db, func(tx *sql.Tx) (err error) {
		forgotten, err = grouplag.ReadForgotten(ctx, tx, s.schema)
		return err
	})
	if err != nil && postgres.State(err) != postgres.InsufficientPrivilege { // a consumer's role cannot tell, so it is warned of all
		return err
	}
	for _, w := range f.waits {
		if n := slices.IndexFunc(f.Consumers, func(c Consumer) bool { return c.Name == w.Consumer && c.Topic == w.Topic }); n >= 0 {
			f.Consumers[n].Parked, f.Consumers[n].Blocked, f.Consumers[n].wait = w.Parked, w.Blocked, w
		}
		switch events := w.Parked + w.Blocked; {
		case w.Paused || forgotten.Has(w.Consumer, w.Topic):
		case w.Late():
			f.troubled = append(f.troubled, w)
		case events >= manyFailures:
			finished, err := postgres.CollectPlanned(ctx, s.db, postgres.ByIndex, reading.Column[int64],
				postgres.Statement(finishedSQL, s.schema), w.Consumer, w.Topic, events)
			if err != nil {
				return fmt.Errorf("count finished events: %w", err)
			}
			if finished[0] < events {
				f.troubled = append(f.troubled, w)
			}
		}
	}
	return nil
}

// longestWait adds the unread events to what the alerts judge. Other checks report the broker, and the inbox is still worth a result.
func (e *examination) longestWait(ctx context.Context) Result {
	consumers, gap := e.lagging(ctx)
	var longest progress.Wait
	if n := slices.IndexFunc(e.in.Flow.waits, func(w progress.Wait) bool { return !w.Paused }); n >= 0 {
		longest = e.in.Flow.waits[n]
	}
	for _, c := range consumers {
		switch {
		case c.Paused:
		case c.Oldest > tooOld:
			text := fmt.Sprintf("consumer %s has an unread event of topic %s that is %s old", c.Name, c.Topic, c.Oldest.Round(time.Second))
			if transaction, lag := progress.OpenTransaction(c.Partitions); lag > 0 {
				text += ", and " + transaction
			}
			return warning("%s. See: millrace lag", text)
		case c.Oldest > longest.Oldest:
			longest = progress.Wait{Consumer: c.Name, Oldest: c.Oldest}
		}
	}
	r := ok("no waiting event was found, except for paused consumers")
	if longest.Oldest > 0 {
		r = ok("the longest wait is %s, in consumer %s", longest.Oldest.Round(100*time.Millisecond), longest.Consumer)
	}
	if longest.Parked > 0 {
		r.Detail += fmt.Sprintf(". Its parked events: %d; see why with: millrace dlq groups --state parked", longest.Parked)
	}
	if gap != nil {
		r.Detail += "; the age of some unread events is unknown: see consumer.members"
	}
	if len(consumers) == 0 || e.in.Flow.troubled != nil || e.err != nil {
		return r
	}
	switch concerns, err := e.backlogs(ctx); {
	case len(concerns) > 0:
		return warning("%s", concerns[0].text())
	case err != nil:
		r.Detail += "; the consumers' pace is unknown: " + e.reason(ctx, err)
	}
	return r
}

// lagging returns the consumers that have a lag, with the age of their first unread event, the oldest first. After an error, some may
// be left out.
func (e *examination) lagging(ctx context.Context) ([]progress.Consumer, error) {
	ctx, cancel := context.WithTimeout(ctx, e.config.Timeout/2)
	defer cancel()
	consumers, err := e.consumers(ctx)
	if err != nil {
		return nil, err
	}
	if !e.Alone {
		var groups []grouplag.Group
		for _, c := range consumers {
			groups = append(groups, grouplag.Group{Group: c.Name, Partitions: c.Partitions})
		}
		var ages grouplag.Ages
		ages, err = grouplag.ReadAges(ctx, e.Kafka, groups)
		for n, c := range consumers {
			if consumers[n].Oldest = ages[[2]string{c.Name, c.Topic}]; c.GroupMissing {
				err = grouplag.ErrNoGroup
			}
		}
	}
	slices.SortStableFunc(consumers, func(a, b progress.Consumer) int { return cmp.Compare(b.Oldest, a.Oldest) })
	return slices.DeleteFunc(consumers, func(c progress.Consumer) bool { return c.Lag() == 0 }), err
}

// backlogs returns the concerns of running consumers that stand still or are behind. It needs an operator's privileges.
func (e *examination) backlogs(ctx context.Context) ([]Concern, error) {
	ctx, cancel := context.WithTimeout(ctx, e.config.Timeout/2)
	defer cancel()
	out, in, err := e.source.Read(ctx, e.Kafka)
	if err := cmp.Or(err, in.KafkaError); err != nil {
		return nil, err
	}
	b := findBehind(&out, &in)
	return append(b.stuck, b.concerns(&out.Flow)...), nil
}

// retrying sums up the consumers' parked and blocked events in one warning. The longest wait must come first, because the title shows it.
func (f *Flow) retrying() []Concern {
	if f.troubled == nil {
		return nil
	}
	var parking []Consumer
	var parked, blocked int64
	var overdue time.Duration
	for _, w := range f.troubled {
		parking = append(parking, Consumer{Name: w.Consumer, Parked: w.Parked, Blocked: w.Blocked})
		parked, blocked, overdue = parked+w.Parked, blocked+w.Blocked, max(overdue, w.Overdue)
	}
	c := Concern{Tone: "warn", Title: who(parking, "has", "have") + " parked " + prose.Count(parked, "event"), Link: link("failures", "state", "parked"),
		Command: "dlq groups --state parked", Errors: parkedBy(parking), Detail: "They wait for another attempt, or behind a failed event of their key.",
		Outlook: "When an attempt succeeds. After the last attempt, an event becomes a dead letter."}
	if blocked > 0 {
		c.Title += " and blocked " + prose.Number(blocked)
	}
	if slices.ContainsFunc(parking, Consumer.Capped) {
		c.Title += " or more"
	}
	c.Title += ", for up to " + prose.Span(max(f.troubled[0].Oldest, time.Second))
	if overdue > progress.TooLate {
		c.Detail = "An attempt has been due for " + prose.Span(overdue) + ". Check that the consumer runs, and look for a slow handler, a rate limit or an open circuit breaker."
		c.report = c.Detail + " A router of your own needs the pipeline's Subscriber. See why with: millrace " + c.Command
	}
	return []Concern{c}
}

// parkedBy selects the errors of the consumers' parked events. It returns nil if they have none.
func parkedBy(consumers []Consumer) *ErrorsOf {
	var names []string
	for _, c := range consumers {
		if c.Parked > 0 && !slices.Contains(names, c.Name) {
			names = append(names, c.Name)
		}
	}
	if names == nil {
		return nil
	}
	return &ErrorsOf{ParkedBy: names}
}

func (f *Flow) nacked() []Concern {
	return f.stuckIn(stuck.Nacked, "failing event", Concern{Tone: "bad",
		Detail:  "A nacked event is delivered again without end. Set it aside only if the event itself is bad, not while another system is down.",
		Outlook: `When the handler succeeds, or you run "millrace dlq set-aside".`})
}

func (f *Flow) runningLong() []Concern {
	return f.stuckIn(stuck.Running, "slow event", Concern{Tone: "warn",
		Detail:  "A handler has run for over a minute. If it hangs, restart its process, and set HandlerTimeout.",
		Outlook: "When the handler returns."})
}

// stuckIn completes the concern of the stuck events in one state.
func (f *Flow) stuckIn(state, noun string, c Concern) []Concern {
	var sentences []string
	for _, e := range f.Stuck {
		if e.State == state {
			sentences = append(sentences, e.Sentence())
		}
	}
	if sentences == nil {
		return nil
	}
	c.Title, c.Link, c.Symptoms = "Later events wait behind "+prose.Count(len(sentences), noun), link("failures"), Few(sentences)
	for _, text := range c.Symptoms {
		c.lines = append(c.lines, Line{text, "dlq list"})
	}
	return []Concern{c}
}
