package console

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/millrace-go/millrace/ledger"
)

// verdict answers three questions: is anything wrong, what is the one cause, and when will it be over?
type verdict struct {
	Headline concern
	Others   []concern // that the headline does not explain
	Choices  []concern // what operators have paused
	Steps    []firstStep

	readingLeft time.Duration // until the consumers have caught up; 0 = they are not behind, or it is unknown
}

// concern is one cause, in our words.
type concern struct {
	Tone, Title string
	Detail      string   // what it means, or what to check
	Outlook     string   // when it will be over
	Symptoms    []string // what follows from it, and the words of other programs
	Link        string   // the page with more
	Action      *offer

	errors *errorsOf // the dead letters whose errors are symptoms; they are read only for the headline
}

// errorsOf selects all dead letters, or those of the last minute.
type errorsOf struct {
	recent bool
	most   int64 // how many they are
}

// offer is a link that answers a concern, or continues a search.
type offer struct{ Label, Link string }

// firstStep is a step of a new installation.
type firstStep struct {
	Done          bool
	Text, Command string
}

// maxSymptoms is how many symptoms of one kind a concern names.
const maxSymptoms = 3

// judge lists the concerns by urgency, and takes the first as the headline. What stops events comes first, then what delays them,
// and then what has already happened.
func judge(out *outflow, in *consumersPage, others peersPage) (v verdict) {
	f := &out.Flow
	behind := findBehind(out, in)
	v.readingLeft = behind.left
	stopped, dead := out.stopped(), in.deadLetters()
	var failing []concern
	if in.where(consumer.failing) != nil {
		failing, dead = dead, nil
	}
	all := slices.Concat(stopped, failing, out.held(), in.lost(), in.absent("bad"), behind.stuck)
	if catchingUp := out.catchingUp(behind); len(stopped) == 0 && catchingUp != nil {
		all = append(all, catchingUp...)
	} else {
		all = append(all, behind.concerns()...)
	}
	all = slices.Concat(all, f.stuckTimers(), in.retrying(), f.findings(), f.unknownCalls(), dead, in.absent("warn"), in.replays(), others.concerns())
	if out.kafkaError != nil && !out.kafkaDown() {
		all = append(all, concern{Tone: "warn", Title: "This console cannot read Kafka", Link: link("consumers"),
			Detail: "The lag is unknown. If the relays continue to send, check the console's own brokers and login.", Symptoms: []string{out.kafkaError.Error()}})
	}
	v.Choices = choices(in)
	switch {
	case len(all) > 0:
		v.Headline, v.Others = all[0], all[1:]
	case f.LastSent == nil && !slices.ContainsFunc(f.Consumers, consumer.hasRows) && len(out.sample.events) == 0 && f.Pending == 0:
		v.Headline, v.Steps = firstSteps(f)
	default:
		v.Headline = calm(in)
	}
	return v
}

func calm(in *consumersPage) concern {
	c := concern{Tone: "good", Title: "Nothing needs a person", Detail: "Events are sent and handled as they are written."}
	switch f := in.Flow; {
	case len(f.Paused)+len(f.PausedConsumers) > 0:
		c.Detail = "Some events wait, because an operator has paused them."
	case f.Written+f.Sent+f.Handled == 0:
		c.Detail = "No event has come in the last minute."
	case len(f.Consumers) == 0:
		c.Detail = "Events are sent as they are written. No consumer has used this database yet."
	}
	if !in.Kafka {
		c.Symptoms = []string{"Lag and absent consumers are unknown without a connection to Kafka."}
	}
	return c
}

func firstSteps(f *flow) (concern, []firstStep) {
	c := concern{Tone: "plain", Title: "First step: start a relay", Detail: "The tables are ready, and they have no event yet."}
	if f.LiveRelays > 0 {
		c.Title = "Next step: write the first event"
	}
	return c, []firstStep{
		{f.LiveRelays > 0, "Start a relay: your program with its pipeline, or", "millrace run"},
		{false, "Write an event: from your program, or to a topic that exists with", `echo '{"payload": {"hello": "world"}}' | millrace publish --topic TOPIC`},
		{false, "Handle it in a consumer. To see a whole shop at work, run", "millrace demo --console"},
	}
}

// kafkaDown reports whether Kafka answers neither the console nor the relays. A refusal is an answer.
func (o *outflow) kafkaDown() bool {
	justStopped := min(o.unsent.oldest, o.Flow.silence()) > kafkaTimeout
	return o.kafkaError != nil && !errors.As(o.kafkaError, new(*kerr.Error)) && (justStopped || !o.sends())
}

// stopped returns the reasons for which no event is sent.
func (o *outflow) stopped() (found []concern) {
	f, unsent := &o.Flow, o.unsent
	if o.kafkaDown() && f.Pending > unsent.events { // a topic may be unavailable because of Kafka
		unsent = backlog{events: f.Pending, oldest: f.Oldest}
	}
	var lasting, safely string
	if since := min(unsent.oldest, f.silence()); since >= time.Second {
		lasting = " for " + span(since)
	}
	if safely = "; " + unsent.waiting(); unsent.events > 0 {
		safely += " safely"
	}
	if o.kafkaDown() {
		c := concern{Tone: "bad", Title: "Kafka is unreachable" + lasting + safely, Link: link("outbox"),
			Detail:  "Check the brokers, and the network to them. Writers continue, and the outbox keeps their events.",
			Outlook: "When Kafka is back. The relays then catch up by themselves, and this page shows the time left."}
		c.Symptoms = append(f.holds("unavailable", "stalled"), "The consumers receive nothing, and their lag is unknown.", "Kafka's client says: "+o.kafkaError.Error())
		found = append(found, c)
	}
	switch {
	case f.LiveRelays == 0 && (f.Pending > 0 || f.LastSent != nil):
		found = append(found, concern{Tone: "bad", Title: "No relay is running" + safely, Link: link("outbox"),
			Detail: "Nothing is sent" + lasting + ". Writers continue, and the outbox keeps their events.", Outlook: `When you start your program, or "millrace run".`})
	case found == nil && unsent.oldest > present && !o.sends():
		c := concern{Tone: "bad", Title: "Nothing is sent" + lasting + safely, Link: link("outbox"), Symptoms: f.holds("stalled"),
			Detail:  `The relays run, but the broker acknowledges nothing. Read a relay's log, or run "millrace doctor".`,
			Outlook: "When the broker takes events again. The relays keep trying."}
		found = append(found, c)
	}
	return found
}

// holds describes the topics that are held for one of the reasons.
func (f *flow) holds(reasons ...string) (lines []string) {
	for _, h := range f.Held {
		if h.Held && slices.Contains(reasons, h.Reason) {
			lines = append(lines, "Topic "+h.Topic+" is "+h.Reason+".")
		}
	}
	return few(lines)
}

// few cuts a list of symptoms.
func few(lines []string) []string {
	if len(lines) <= maxSymptoms+1 {
		return lines
	}
	return append(lines[:maxSymptoms:maxSymptoms], "And "+number(len(lines)-maxSymptoms)+" more.")
}

// held returns one concern for the topics whose hold is no symptom of a larger stop.
func (o *outflow) held() []concern {
	if o.kafkaDown() {
		return nil
	}
	c := concern{Tone: "bad", Link: link("outbox"), Outlook: "When Kafka takes the events again. The relays keep trying."}
	topics := 0
	for _, h := range o.Flow.Held {
		if h.Held && (h.Reason == "unavailable" || h.Reason == "stalled" && o.stopped() == nil) {
			topics++
			c.Title, c.Symptoms = "Topic "+h.Topic+" is "+h.Reason+" for "+span(o.Flow.now.Sub(h.Since)), append(c.Symptoms, h.Topic+": "+cmp.Or(h.LastError, h.Reason))
		}
	}
	if topics == 0 {
		return nil
	}
	if topics > 1 {
		c.Title = number(topics) + " topics take no events"
	}
	c.Detail, c.Symptoms = "The events wait safely in the outbox. Other topics are not affected.", few(c.Symptoms)
	return []concern{c}
}

// catchingUp returns the concern of a backlog that the relays work on. Consumers that are behind are its symptom.
func (o *outflow) catchingUp(behind behind) []concern {
	if o.unsent.oldest <= present || o.Flow.holds("stalled") != nil { // the hold explains the backlog
		return nil
	}
	c := concern{Tone: "warn", Title: "The relays are behind; " + o.unsent.waiting(), Outlook: o.unsent.outlook("sent"), Link: link("outbox"),
		Detail: "The oldest has waited " + span(o.unsent.oldest) + ". Check the brokers and the relays' logs.", Symptoms: few(behind.lines)}
	if left, ok := o.unsent.left(); ok {
		c.Title = "Catching up; " + o.unsent.waiting() + ", about " + span(left) + " left"
		c.Detail = "The relays send a backlog. Its oldest event has waited " + span(o.unsent.oldest) + "."
		if behind.left > left {
			c.Outlook += " The consumers need about " + span(behind.left) + "."
		}
	}
	return []concern{c}
}

// findings returns what relays and reconciliation have left to a person.
func (f *flow) findings() (found []concern) {
	if run := f.lastRun(); run != nil && run.Anomalies > 0 {
		found = append(found, concern{Tone: "bad", Title: count(run.Anomalies, "open finding"), Link: link("reconciliation"),
			Detail: "The last reconciliation found differences.", Outlook: "When you repair or explain them."})
	}
	if f.Quarantined > 0 {
		found = append(found, concern{Tone: "bad", Title: count(f.Quarantined, "quarantined event"), Link: link("outbox", "state", "quarantined"),
			Detail: "The relay has given up sending.", Outlook: "When you retry, skip or discard them."})
	}
	if len(f.Runs) > 0 && f.Runs[0].State == ledger.RunFailed {
		found = append(found, concern{Tone: "warn", Title: "The last reconciliation failed", Link: link("reconciliation"),
			Detail: f.Runs[0].Error, Outlook: "When the next one succeeds."})
	}
	return found
}

// choices lists the pauses. They are no faults, but must not be forgotten.
func choices(in *consumersPage) (found []concern) {
	by := func(actor, reason string, since time.Time) string {
		return actor + ", " + span(max(in.Flow.now.Sub(since), time.Second)) + " ago: " + reason
	}
	for _, p := range in.Flow.PausedConsumers {
		var lag backlog
		for _, c := range in.Consumers {
			if c.Name == p.Consumer {
				lag.events += c.Lag
			}
		}
		c := concern{Tone: "plain", Title: "Consumer " + p.Consumer + " is paused", Detail: by(p.By.Actor, p.By.Reason, p.Since), Link: link("consumers")}
		if lag.events > 0 {
			c.Title += "; " + lag.waiting()
		}
		found = append(found, c)
	}
	for n, p := range in.Flow.Paused {
		if n == maxSymptoms {
			return append(found, concern{Tone: "plain", Title: count(len(in.Flow.Paused)-n, "more pause"), Link: link("outbox")})
		}
		found = append(found, concern{Tone: "plain", Title: "The " + p.String() + " is paused", Detail: by(p.Actor, p.Reason, p.PausedAt), Link: link("outbox")})
	}
	return found
}
