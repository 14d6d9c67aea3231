package health

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/millrace-go/millrace/internal/admin/grouplag"
	"github.com/millrace-go/millrace/internal/format/prose"
	"github.com/millrace-go/millrace/internal/status/progress"
	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/internal/transport/records"
)

const (
	// manyFailures in a minute, and one in a hundred, mean that the consumer is at fault, and not single events.
	manyFailures = 10
	// smallLag can be offsets that are handled and not yet committed.
	smallLag = 50
)

// who names some consumers as the subject of a sentence, with the verb that fits their number.
func who(consumers []Consumer, one, many string) string {
	var names []string
	for _, c := range consumers {
		names = append(names, c.Name)
	}
	slices.Sort(names)
	if names = slices.Compact(names); len(names) == 1 {
		return "Consumer " + names[0] + " " + one
	}
	return prose.Number(len(names)) + " consumers " + many
}

// each returns a line for each of the consumers.
func each(consumers []Consumer, text, command string) (lines []Line) {
	for _, c := range consumers {
		lines = append(lines, Line{text + ": " + c.Name, command})
	}
	return lines
}

func (v *Inflow) where(match func(Consumer) bool) (found []Consumer) {
	for _, c := range v.Consumers {
		if match(c) {
			found = append(found, c)
		}
	}
	return found
}

// lags returns the sum of the consumers' lags, and a line for each.
func (v *Inflow) lags(consumers []Consumer) (sum backlog, lines []string) {
	for _, c := range consumers {
		line := c.Name + " has " + prose.Count(c.Lag, "unread event") + " in " + c.Topic
		if c.LastActive != nil {
			line += ", and was last active " + prose.Span(max(v.Flow.Now.Sub(*c.LastActive), time.Second)) + " ago"
		}
		sum.events, lines = sum.events+c.Lag, append(lines, line+".")
	}
	return sum, Few(lines)
}

func (v *Inflow) lost() []Concern {
	lost := v.where(func(c Consumer) bool { return c.State == "lost events" })
	if lost == nil {
		return nil
	}
	return []Concern{{Tone: "bad", Title: who(lost, "has", "have") + " lost events", Link: link("consumers"), lines: each(lost, "Records were deleted unread", "lag"),
		Detail: "Kafka deleted records before they were read.", Outlook: `When you run "millrace reconcile refill".`}}
}

// missed returns the concerns of consumers that do not read a topic in which events wait. absent returns those of the others.
func (v *Inflow) missed() []Concern { return append(v.away("bad", false), v.away("bad", true)...) }
func (v *Inflow) absent() []Concern { return append(v.away("warn", false), v.away("warn", true)...) }

// away returns the concern of the consumers that do not run, or that read elsewhere, if it has this tone.
func (v *Inflow) away(tone string, elsewhere bool) []Concern {
	away := v.where(func(c Consumer) bool { return c.State == "away" && c.elsewhere == elsewhere })
	lag, lines := v.lags(away)
	if away == nil || (lag.events > 0) != (tone == "bad") {
		return nil
	}
	c := Concern{Tone: tone, Title: who(away, "is", "are") + " not running", Link: link("consumers"), Symptoms: lines,
		lines:   each(away, "Consumer is not running", "lag"),
		Detail:  v.Flow.either("No process is in the Kafka group. Kafka keeps the events for as long as the topic's retention says.", "No process reads the topic. The outbox keeps the events."),
		Outlook: `When you start the program. If it will not return, run "` + away[0].ForgetCommand() + `", and the same for each other topic without a reader.`}
	if elsewhere {
		topics := away[0].Topic
		if slices.ContainsFunc(away, func(c Consumer) bool { return c.Topic != topics }) {
			topics = "some topics"
		}
		c.Title = who(away, "does", "do") + " not read " + topics
		c.lines = each(away, "Consumer does not read "+topics, "lag")
		c.Detail = "The consumer's processes read only other topics. Check the routes of the latest deploy."
		c.Outlook = `When a process reads the topic again. If none will, run "` + away[0].ForgetCommand() + `".`
	}
	if lag.events > 0 {
		c.Title += "; " + lag.waiting()
	}
	return []Concern{c}
}

// ForgetCommand returns the command that gives up the consumer for this topic only.
func (c Consumer) ForgetCommand() string { return grouplag.ForgetCommand(c.Name, c.Topic) }

func (v *Inflow) missingGroups() []Concern {
	missing := v.where(func(c Consumer) bool { return c.State == "group not found" })
	if missing == nil {
		return nil
	}
	var symptoms []string
	for _, c := range missing {
		symptoms = append(symptoms, "No group is found for "+c.Name+" on "+c.Topic+".")
	}
	return []Concern{{Tone: "warn", Title: who(missing, "has no Kafka group of its name", "have no Kafka group of their name"), Link: link("consumers"),
		lines: each(missing, "Group not found", "doctor"), Symptoms: Few(symptoms),
		Detail:  "The lag is unknown, and retention deletes no inbox rows of such a consumer.",
		Outlook: "When the consumer runs in the group of its name. " + progress.MissingGroupAdvice + "."}}
}

func (v *Inflow) deadMembers() []Concern {
	waiting := v.where(func(c Consumer) bool { return c.deadMember })
	if waiting == nil {
		return nil
	}
	lag, lines := v.lags(waiting)
	return []Concern{{Tone: "warn", Title: who(waiting, "waits", "wait") + " for a dead member; " + lag.waiting(), Link: link("consumers"), Symptoms: lines,
		lines:   each(waiting, "Group waits for a dead member", "doctor"),
		Detail:  "The Kafka group waits for a process that was killed, or is slow to answer.",
		Outlook: "When Kafka removes that member, by default after 45 s. Another kill starts the wait again. " + transport.SessionAdvice + "."}}
}

// members lets the alerts judge the consumers as a relay's role sees them.
func (e *examination) members(ctx context.Context) Result {
	if e.noCoordinator {
		return skipped("Kafka does not serve a group: see %s", coordinatorCheck)
	}
	consumers := e.take(e.consumers(ctx))
	var heartbeats []progress.Heartbeats
	if !e.Alone {
		heartbeats = e.rows(ctx, (*progress.Heartbeats).Fields, progress.HeartbeatsSQL)
	}
	for _, c := range consumers {
		one := Consumer{Name: c.Name, Topic: c.Topic, Lag: c.Lag(), deadMember: c.Group.Dead(c.Name, c.Topic, heartbeats) || c.Group.Rebalancing(c.Name)}
		switch {
		case c.Members > 0 || c.Paused:
		case c.GroupMissing && !c.StoresOffsets:
			one.State = "group not found"
		default:
			one.State, one.elsewhere = "away", slices.ContainsFunc(consumers, func(o progress.Consumer) bool { return o.Name == c.Name && o.Members > 0 })
		}
		e.in.Consumers = append(e.in.Consumers, one)
	}
	return ok("each consumer runs or is paused; consumers and their topics: %d", len(consumers))
}

// consumers needs only a relay's privileges. After an error, some may be left out.
func (e *examination) consumers(ctx context.Context) ([]progress.Consumer, error) {
	switch {
	case e.Alone:
		return progress.Cursors(ctx, e.DB, e.config.Schema)
	case e.Kafka == nil:
		return nil, errors.New("there is no connection to Kafka")
	}
	return progress.Consumers(ctx, e.DB, e.config.Schema, e.Kafka)
}

// behind describes the consumers that run and have a backlog.
type behind struct {
	stuck     []Concern
	consumers []Consumer
	lines     []string
	slowest   backlog
	left      time.Duration // 0 if one of them does not catch up
}

func findBehind(out *Outflow, in *Inflow) (b behind) {
	var stuck, held []Consumer
	gains := true
	// The backlog of a failing consumer shrinks too, but into dead letters.
	for _, c := range in.where(func(c Consumer) bool { return c.State == "behind" && !c.deadMember && !c.failing() }) {
		unread := out.unread(c, in.arriving[c.Topic])
		stands := c.stuck && (unread.oldest == 0 || unread.inBroker > standstill/2)
		late := c.Lag >= smallLag && float64(unread.events) > unread.out*present.Seconds() || max(c.Oldest, unread.inBroker) > tooOld
		_, unreadable := progress.OpenTransaction(c.Partitions)
		switch {
		case unread.oldest > 0 && unread.oldest < present && c.Oldest <= tooOld: // the events have only just been written
		case stands && unreadable == c.Lag, !stands && late && unreadable > 0 && c.Lag-unreadable < smallLag:
			held = append(held, c)
		case stands:
			stuck = append(stuck, c)
		case late:
			b.consumers, b.lines = append(b.consumers, c), append(b.lines, c.Name+" has "+prose.Count(c.Lag, "unread event")+" in "+c.Topic+".")
			if left, ok := unread.left(); gains && (!ok || left > b.left) {
				b.slowest, b.left, gains = unread, left, ok
			}
		}
	}
	if lag, lines := in.lags(stuck); stuck != nil {
		b.stuck = []Concern{{Tone: "bad", Title: who(stuck, "makes", "make") + " no progress; " + lag.waiting(), Link: link("consumers"), Symptoms: lines,
			lines: each(stuck, "Consumer makes no progress", "lag"), Errors: parkedBy(stuck),
			Detail:  "A process reads the topic, but finishes no event. Its handler may hang, or its Unmarshaler may keep returning RetryAfter. Read its log.",
			Outlook: "When the handler returns, or the Unmarshaler stops asking to wait. A restart helps only if the handler hangs."}}
	}
	b.stuck = append(b.stuck, in.openTransactions(held)...)
	return b
}

func (s situation) standing() []Concern { return s.behind.stuck }

// openTransactions returns the concern of healthy consumers that may not read their backlog yet.
func (v *Inflow) openTransactions(held []Consumer) []Concern {
	if held == nil {
		return nil
	}
	lag, lines := v.lags(held)
	transaction, _ := progress.OpenTransaction(held[0].Partitions)
	return []Concern{{Tone: "warn", Title: who(held, "waits", "wait") + " for an open Kafka transaction; " + lag.waiting(), Link: link("consumers"), Symptoms: lines,
		lines:   each(held, "Consumer waits for an open Kafka transaction", "lag"),
		Detail:  "The consumer is not at fault: " + transaction + ".",
		Outlook: records.TransactionAdvice + "."}}
}

func (b behind) concerns(f *Flow) []Concern {
	if b.consumers == nil {
		return nil
	}
	var lag backlog
	for _, c := range b.consumers {
		lag.events += c.Lag
	}
	c := Concern{Tone: "warn", Title: who(b.consumers, "is", "are") + " behind; " + lag.waiting(), Link: link("consumers"),
		lines: each(b.consumers, "Consumer is behind", "lag"), Errors: parkedBy(b.consumers),
		Detail: "Look for a slow handler, or " + f.either("start more processes.", "raise Parallelism or Batch. One process at a time reads a topic."), Outlook: b.slowest.outlook("handled")}
	switch {
	case b.left == 0 && !slices.ContainsFunc(b.consumers, func(c Consumer) bool { return !c.limited }):
		c.Detail = "The consumer keeps to a rate limit. More processes do not raise that."
	case b.slowest.out == 0 && !slices.ContainsFunc(b.consumers, func(c Consumer) bool { return c.calling }):
		c.Detail = "Nothing was handled in the last " + prose.Span(present) + ". Check that the program runs: a killed process " + f.either("stays in its Kafka group", "keeps its topic") + " for a while."
	case b.left > 0:
		c.Title = who(b.consumers, "is", "are") + " catching up; " + lag.waiting() + ", about " + prose.Span(b.left) + " left"
		c.Detail = "The backlog shrinks by itself."
	}
	if len(b.lines) > 1 {
		c.Symptoms = Few(b.lines)
	}
	return []Concern{c}
}
