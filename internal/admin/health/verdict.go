package health

import (
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/millrace-go/millrace/internal/admin/stuck"
	"github.com/millrace-go/millrace/internal/format/prose"
)

// Verdict answers three questions: is anything wrong, what is the one cause, and when will it be over?
type Verdict struct {
	Headline Concern
	Others   []Concern // that the headline does not explain
	Choices  []Concern // what operators have paused
	Steps    []FirstStep
	Stuck    []stuck.Event // all; a concern names only the oldest

	ReadingLeft time.Duration // until the consumers have caught up; 0 = they are not behind, or it is unknown
}

// Concern is one cause, in our words.
type Concern struct {
	Tone, Title string
	Detail      string   // what it means, or what to check
	Outlook     string   // when it will be over
	Symptoms    []string // what follows from it, and the words of other programs
	Link        string   // the page with more
	Action      *Offer
	Command     string    // of millrace, with more; a terminal leaves out a concern that has neither this nor lines
	Errors      *ErrorsOf // the events whose errors are symptoms; they are read only for the headline

	lines  []Line // replace the title in a terminal, which shows no symptoms
	report string // replaces all but the title for doctor, which has room for exact commands
}

// text returns the concern in one line, as doctor prints it.
func (c Concern) text() string {
	if c.report != "" {
		return oneLine(c.Title + ". " + c.report)
	}
	// An outlook answers a question that only the console shows.
	outlook := strings.NewReplacer("When ", "It ends when ", "Not by itself", "It does not end by itself", "Not at this", "It does not end at this",
		"In about", "It ends in about").Replace(c.Outlook)
	parts := slices.Concat([]string{c.Title + "."}, c.Symptoms, []string{c.Detail, outlook})
	if lines := c.terminalLines(); lines != nil && lines[0].Command != "doctor" {
		parts = append(parts, `See "millrace `+lines[0].Command+`".`)
	}
	return oneLine(strings.Join(parts, " "))
}

func (c Concern) terminalLines() []Line {
	if c.lines == nil && c.Command != "" {
		return []Line{{c.Title + ".", c.Command}}
	}
	return c.lines
}

// Line is a concern in one line of a terminal.
type Line struct{ Text, Command string }

// Lines returns the concerns and the pauses for a terminal, the most urgent first.
func (v Verdict) Lines() (lines []Line) {
	for _, c := range slices.Concat([]Concern{v.Headline}, v.Others, v.Choices) {
		for _, line := range c.terminalLines() {
			if !slices.Contains(lines, line) {
				lines = append(lines, line)
			}
		}
	}
	return lines
}

// ErrorsOf selects all dead letters, those of the last minute, or parked events.
type ErrorsOf struct {
	Recent   bool
	Most     int64    // how many dead letters they are
	ParkedBy []string // consumers
}

// Offer is a link that answers a concern.
type Offer struct{ Label, Link string }

// FirstStep is a step of a new installation.
type FirstStep struct {
	Done          bool
	Text, Command string
}

// maxSymptoms is how many symptoms of one kind a concern names.
const maxSymptoms = 3

// situation is what alerts judge.
type situation struct {
	*Flow
	*Outflow
	*Inflow
	behind behind
	others []Peer
}

func newSituation(out *Outflow, in *Inflow, others []Peer) situation {
	return situation{&out.Flow, out, in, findBehind(out, in), others}
}

// concerns returns what the alerts of the checks find, the most urgent first.
func (s situation) concerns(of ...check) (all []Concern) {
	found := map[int][]Concern{}
	for _, c := range of {
		for rank, alert := range c.alerts {
			found[rank] = append(found[rank], alert(s)...)
		}
	}
	for _, rank := range slices.Sorted(maps.Keys(found)) {
		all = append(all, found[rank]...)
	}
	return all
}

// Judge runs the alerts of all checks, and takes the most urgent concern as the headline.
func Judge(out *Outflow, in *Inflow, others []Peer) Verdict {
	s, f := newSituation(out, in, others), &out.Flow
	all, v := s.concerns(checks()...), Verdict{Choices: choices(in), Stuck: f.Stuck, ReadingLeft: s.behind.left}
	switch {
	case len(all) > 0:
		v.Headline, v.Others = all[0], all[1:]
	case f.LastSent == nil && !slices.ContainsFunc(f.Consumers, Consumer.hasRows) && len(out.Sample.events) == 0 && f.Pending == 0:
		v.Headline, v.Steps = firstSteps(f)
	default:
		v.Headline = calm(in)
	}
	return v
}

func calm(in *Inflow) Concern {
	c := Concern{Tone: "good", Title: "Nothing needs a person", Detail: "Events are sent and handled as they are written."}
	switch f := in.Flow; {
	case len(f.Paused)+len(f.PausedConsumers) > 0:
		c.Detail = "Some events wait, because an operator has paused them."
	case f.Written+f.Sent+f.Handled == 0 && !slices.ContainsFunc(f.Consumers, func(c Consumer) bool { return c.working }):
		c.Detail = "No event has come in the last minute."
	case len(f.Consumers) == 0:
		c.Detail = "Events are sent as they are written. No consumer has used this database yet."
	}
	if !in.LagKnown {
		c.Symptoms = []string{"Lag and absent consumers are unknown. This console can read them only from Kafka, if it has a connection."}
	}
	return c
}

func firstSteps(f *Flow) (Concern, []FirstStep) {
	c := Concern{Tone: "plain", Title: "First step: start a relay", Detail: "The tables are ready, and they have no event yet."}
	if f.LiveRelays > 0 {
		c.Title = "Next step: write the first event"
	} else {
		c.lines = []Line{f.noRelay()}
	}
	return c, []FirstStep{
		{f.LiveRelays > 0, "Start a relay: your program with its pipeline, or", "millrace " + f.noRelay().Command},
		{false, "Write an event: from your program, or to a topic that exists with", `echo '{"payload": {"hello": "world"}}' | millrace publish --topic TOPIC --import hello`},
		{false, "Handle it in a consumer. To see a whole shop at work, run", "millrace demo --console"},
	}
}

// Few cuts a list of symptoms.
func Few(lines []string) []string {
	if len(lines) <= maxSymptoms+1 {
		return lines
	}
	return append(lines[:maxSymptoms:maxSymptoms], "And "+prose.Number(len(lines)-maxSymptoms)+" more.")
}

// link returns the relative address of a page of the console. A key and its value may follow the page's name.
func link(page string, pair ...string) string {
	if pair == nil {
		return "./" + page
	}
	return "./" + page + "?" + pair[0] + "=" + url.QueryEscape(pair[1])
}
