package health

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/millrace-go/millrace/internal/format/prose"
)

func (f *Flow) noRelay() Line {
	return Line{"No relay is running.", f.either("run", "run --broker postgres")}
}

// kafkaDown reports whether Kafka answers neither this program nor the relays. A refusal is an answer.
func (o *Outflow) kafkaDown() bool {
	justStopped := min(o.unsent.oldest, o.Flow.silence()) > kafkaTimeout
	return o.KafkaFailure != nil && !errors.As(o.KafkaFailure, new(*kerr.Error)) && (justStopped || !o.sends())
}

// Stopped returns the reasons for which no event is sent.
func (o *Outflow) Stopped() (found []Concern) {
	f, unsent := &o.Flow, o.unsent
	if o.kafkaDown() && f.Pending > unsent.events { // a topic may be unavailable because of Kafka
		unsent = backlog{events: f.Pending, oldest: f.Oldest}
	}
	var lasting string
	if since := min(unsent.oldest, f.silence()); since >= time.Second {
		lasting = " for " + prose.Span(since)
	}
	safely := "; " + unsent.waiting()
	if unsent.events > 0 {
		safely += " safely"
	}
	if o.kafkaDown() {
		c := Concern{Tone: "bad", Title: "Kafka is unreachable" + lasting + safely, Link: link("outbox"), Command: "doctor",
			Detail:  "Check the brokers, and the network to them. Writers continue, and the outbox keeps their events.",
			Outlook: "When Kafka is back. The relays then catch up by themselves, and this page shows the time left."}
		c.Symptoms = append(f.holds("unavailable", "stalled"), "The consumers receive nothing, and their lag is unknown.", "Kafka's client says: "+o.KafkaFailure.Error())
		found = append(found, c)
	}
	switch {
	case f.LiveRelays == 0 && (f.Pending > 0 || f.LastSent != nil):
		found = append(found, Concern{Tone: "bad", Title: "No relay is running" + safely, Link: link("outbox"), lines: []Line{f.noRelay()},
			Detail: "Nothing is sent" + lasting + ". Writers continue, and the outbox keeps their events.", Outlook: `When you start your program, or "millrace ` + f.noRelay().Command + `".`})
	case found == nil && unsent.oldest > present && !o.sends():
		c := Concern{Tone: "bad", Title: "Nothing is sent" + lasting + safely, Link: link("outbox"), Command: "doctor", Symptoms: f.holds("stalled"),
			Detail:  `The relays run, but the broker acknowledges nothing. Read a relay's log, or run "millrace doctor".`,
			Outlook: "When the broker takes events again. The relays keep trying."}
		found = append(found, c)
	}
	if found != nil {
		o.explain(&found[0])
	}
	return found
}

func (o *Outflow) unreadableKafka() []Concern {
	if o.KafkaFailure == nil || o.kafkaDown() {
		return nil
	}
	return []Concern{{Tone: "warn", Title: "This console cannot read Kafka", Link: link("consumers"),
		Detail: "The lag is unknown. If the relays continue to send, check the console's own brokers and login.", Symptoms: []string{o.KafkaFailure.Error()}}}
}

// explain adds to the concern of a backlog what is known about its age and its cause.
func (o *Outflow) explain(c *Concern) {
	if c.lines == nil {
		c.lines = []Line{{c.Title + ".", c.Command}}
	}
	if o.Flow.LiveRelays > 0 && o.Flow.unowned > 0 {
		text := "Shards without a relay: " + prose.Number(o.Flow.unowned) + "."
		c.Symptoms, c.lines = append(c.Symptoms, text), append(c.lines, Line{text, "relay status"})
	}
	if o.unsent.oldest > tooOld {
		c.lines = append(c.lines, Line{"An event has been pending for " + prose.Age(o.unsent.oldest) + ".", "outbox stats"})
	}
}

// holds describes the topics that are held for one of the reasons.
func (f *Flow) holds(reasons ...string) (lines []string) {
	for _, h := range f.Held {
		if h.Held && slices.Contains(reasons, h.Reason) {
			lines = append(lines, "Topic "+h.Topic+" is "+h.Reason+".")
		}
	}
	return Few(lines)
}

// held returns one concern for the topics whose hold is no symptom of a larger stop.
func (o *Outflow) held() []Concern {
	if o.kafkaDown() {
		return nil
	}
	c := Concern{Tone: "bad", Link: link("outbox"), Outlook: "When the broker takes the events again. The relays keep trying."}
	var topics []string
	for _, h := range o.Flow.Held {
		if h.Held && (h.Reason == "unavailable" || h.Reason == "stalled" && o.Stopped() == nil) {
			topics = append(topics, fmt.Sprintf("%s (%s in %d shards, since %s): %s", h.Topic, h.Reason, h.Shards, h.Since.Format(time.RFC3339),
				cmp.Or(h.LastError, "the broker acknowledges nothing: check it, and read a relay's log")))
			c.lines = append(c.lines, o.Flow.heldLine(h.Topic, h.Reason, h.Since))
			c.Title, c.Symptoms = "Topic "+h.Topic+" is "+h.Reason+" for "+prose.Span(o.Flow.Now.Sub(h.Since)), append(c.Symptoms, h.Topic+": "+cmp.Or(h.LastError, h.Reason))
		}
	}
	if topics == nil {
		return nil
	}
	if len(topics) > 1 {
		c.Title = prose.Number(len(topics)) + " topics take no events"
	}
	c.Detail, c.Symptoms = "The events wait safely in the outbox. Other topics are not affected.", Few(c.Symptoms)
	c.report = "No events are sent to " + some(topics, "; and to ")
	return []Concern{c}
}

func (f *Flow) heldLine(topic, reason string, since time.Time) Line {
	return Line{"Topic " + reason + " for " + prose.Age(f.Now.Sub(since)) + ": " + topic, "outbox stats"}
}

// Backlog returns the concern of a backlog that the relays work on.
func (o *Outflow) Backlog() []Concern { return o.catchingUp(behind{}) }

// backlogs returns the concern of the relays' backlog, or else that of the consumers' backlogs.
func (s situation) backlogs() []Concern {
	if catchingUp := s.catchingUp(s.behind); catchingUp != nil && s.Stopped() == nil {
		return catchingUp
	}
	return s.behind.concerns(s.Flow)
}

// catchingUp returns the concern of a backlog that the relays work on. Consumers that are behind are its symptom.
func (o *Outflow) catchingUp(behind behind) []Concern {
	if o.unsent.oldest <= present || o.Flow.holds("stalled") != nil { // the hold explains the backlog
		return nil
	}
	c := Concern{Tone: "warn", Title: "The relays are behind; " + o.unsent.waiting(), Outlook: o.unsent.outlook("sent"), Link: link("outbox"),
		Command: "outbox stats", Detail: "The oldest has waited " + prose.Span(o.unsent.oldest) + ". Check " + o.Flow.either("the brokers", "PostgreSQL") + " and the relays' logs.", Symptoms: Few(behind.lines)}
	if left, ok := o.unsent.left(); ok {
		c.Title = "Catching up; " + o.unsent.waiting() + ", about " + prose.Span(left) + " left"
		c.Detail = "The relays send a backlog. Its oldest event has waited " + prose.Span(o.unsent.oldest) + "."
		if behind.left > left {
			c.Outlook += " The consumers need about " + prose.Span(behind.left) + "."
		}
	}
	o.explain(&c)
	return []Concern{c}
}
