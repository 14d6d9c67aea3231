package health

import (
	"cmp"
	"context"
	_ "embed"
	"fmt"
	"slices"

	"github.com/millrace-go/millrace/internal/admin/inboxstore"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/prose"
)

//go:embed sql/dead.sql
var deadSQL string

// countDead counts the dead letters by consumer and topic, the largest group first. more says that it has stopped counting. It is
// cheaper than inboxstore.Store.Groups, and a relay's privileges suffice.
func countDead(ctx context.Context, db postgres.Querier, schema string) (groups []inboxstore.Group, more bool, err error) {
	groups, err = postgres.Collect(ctx, db, func(g *inboxstore.Group) []any { return []any{&g.Consumer, &g.Topic, &g.Count, &g.Oldest, &more} },
		postgres.Statement(deadSQL, schema), maxDead)
	if err != nil {
		return nil, false, fmt.Errorf("count dead letters: %w", err)
	}
	return groups, more, nil
}

func (e *examination) deadLetters(ctx context.Context) Result {
	groups, more, err := countDead(ctx, e.DB, e.config.Schema)
	e.in = NewInflow(e.in.Flow, groups, Kafka{})
	e.in.MoreGroups, e.err = more, err
	return ok("none")
}

// failingNow returns the concern of the dead letters while a consumer makes more of them. failedEarlier returns it otherwise.
func (v *Inflow) failingNow() []Concern {
	return slices.DeleteFunc(v.deadLetters(), func(c Concern) bool { return c.Tone != "bad" })
}

func (v *Inflow) failedEarlier() []Concern {
	return slices.DeleteFunc(v.deadLetters(), func(c Concern) bool { return c.Tone == "bad" })
}

// failing reports whether the consumer makes dead letters at present. A replayed event that fails again says nothing about new events.
func (c Consumer) failing() bool {
	return c.newlyFailed >= manyFailures && 100*c.newlyFailed >= c.Handled && c.Pause == nil
}

// deadLetters returns one concern for all dead letters.
func (v *Inflow) deadLetters() []Concern {
	c := Concern{Tone: "warn", Title: prose.Count(v.Dead, "dead letter"), Link: link("failures"), Command: "dlq groups",
		lines:  []Line{{fmt.Sprintf("Dead letters: %d.", v.Dead), "dlq groups"}},
		Detail: "A consumer has given up on these events.", Outlook: "When you replay, correct or discard them."}
	c.Errors = &ErrorsOf{Most: v.Dead}
	c.report = fmt.Sprintf("Consumer %s has %d from topic %s. See their errors with: millrace dlq groups", v.largest.Consumer, v.largest.Count, v.largest.Topic)
	failing := v.where(Consumer.failing)
	switch owners := v.where(func(c Consumer) bool { return c.Dead > 0 }); {
	case failing != nil:
		var failed, handled int64
		for _, one := range failing {
			failed, handled = failed+one.failed, handled+one.Handled
		}
		c.Tone, c.Title = "bad", who(failing, "is", "are")+" failing; "+prose.Count(max(v.Dead, failed), "dead letter")
		c.Detail = fmt.Sprintf("%s of %s events have failed in the last minute. Check the latest deploy, and what the handler calls.", prose.Number(failed), prose.Number(failed+handled))
		if lag, _ := v.lags(failing); lag.events >= smallLag {
			c.Detail += " Another " + lag.waiting() + "."
		}
		c.Outlook = "Not by itself. Pause the consumer, fix the cause, and then replay the dead letters."
		c.Errors = &ErrorsOf{Recent: true, Most: v.Flow.Failed}
		c.lines = append(each(failing, "Consumer is failing", c.Command), c.lines...)
		if len(failing) == 1 {
			c.Link, c.Action = link("failures", "consumer", failing[0].Name), &Offer{"Pause the consumer", link("consumer-pause", "consumer", failing[0].Name)}
		}
	case v.GroupsError != nil:
		c.Title, c.Detail, c.Outlook, c.lines = "The dead letters cannot be counted", v.GroupsError.Error(), "", nil
	case v.Dead == 0:
		return nil
	case v.MoreGroups:
		c.Title = "At least " + c.Title
	case len(owners) == 1:
		c.Title += " in " + owners[0].Name
	}
	return []Concern{c}
}

// replays names the latest replay that has stopped, and the latest that runs, so that nobody begins another for the same events.
func (v *Inflow) replays() (found []Concern) {
	if v.Dead == 0 {
		return nil
	}
	for _, kind := range []struct{ state, tone, title, command string }{
		{"stopped", "warn", "A replay has stopped", "jobs list"}, {"running", "plain", "A replay is running", ""},
	} {
		if n := slices.IndexFunc(v.Flow.Replays, func(j Replay) bool { return j.State == kind.state }); n >= 0 {
			j := v.Flow.Replays[n]
			found = append(found, Concern{Tone: kind.tone, Title: kind.title, Detail: cmp.Or(j.stopReason, j.Actor+": "+j.Reason),
				Link: link("replay", "id", j.ID), Command: kind.command})
		}
	}
	return found
}
