package health

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/internal/format/prose"
)

// backlog is the events that wait at one place.
type backlog struct {
	events    int64
	estimated bool
	oldest    time.Duration // since it was written; 0 = unknown
	inBroker  time.Duration // since the first of a consumer's backlog was sent
	in, out   float64       // events a second
}

// left returns the time until the backlog is gone. It is false if the backlog does not shrink by more than the paces can be wrong.
func (b backlog) left() (time.Duration, bool) {
	if b.out <= 1.05*b.in {
		return 0, false
	}
	return seconds(min(math.Ceil(float64(b.events)/(b.out-b.in)), 1e9)), true
}

// outlook says when the backlog will be gone. The verb is what happens to an event that leaves it.
func (b backlog) outlook(verb string) string {
	if left, ok := b.left(); ok {
		return fmt.Sprintf("In about %s, at %s %s a minute.", prose.Span(max(left, time.Second)), perMinute(b.out), verb)
	}
	return fmt.Sprintf("Not at this pace: %s events a minute arrive, and %s are %s.", perMinute(b.in), perMinute(b.out), verb)
}

func perMinute(perSecond float64) string { return prose.Number(int64(math.Round(60 * perSecond))) }

// waiting says how many events wait, such as "2 events wait".
func (b backlog) waiting() string {
	switch {
	case b.events == 0:
		return "no event waits"
	case b.events == 1:
		return "1 event waits"
	case b.estimated:
		return "about " + prose.Rounded(b.events) + " events wait"
	}
	return prose.Number(b.events) + " events wait"
}

// Outflow is the state of the way from the outbox to the broker.
type Outflow struct {
	Flow         Flow // with the sample's estimate where a count is incomplete
	Sample       Sample
	KafkaFailure error // why Kafka could not be read

	unsent backlog // leaves out the topics that wait for a reason of their own
}

// NewOutflow combines the counts with the sample. kafkaError is the error of ReadKafka.
func NewOutflow(counted Flow, s Sample, kafkaError error) Outflow {
	o := Outflow{Flow: counted, Sample: s, KafkaFailure: kafkaError}
	f := &o.Flow
	o.unsent = s.unsent(func(topic string) bool { return !f.apart(topic) })
	// The sample replaces the count only where it proves that the count has missed receipts.
	var sent, coarsest int64
	for _, e := range s.events {
		if e.sent > s.now-60 {
			sent, coarsest = sent+e.weight, max(coarsest, e.weight)
		}
	}
	if sent-coarsest > f.Sent*11/10 && (f.SentEstimated || f.sending.events == 0 && o.unsent.out > 0) {
		f.Sent, f.SentEstimated = sent, true
	} else {
		o.unsent.out = f.sending.perSecond()
	}
	// A count is better than the sample, unless it includes the topics that are apart, or has stopped early.
	mixed := slices.ContainsFunc(f.Paused, func(p admintype.Pause) bool { return p.Topic != "" }) ||
		slices.ContainsFunc(f.Held, func(h admintype.HeldTopic) bool { return f.apart(h.Topic) })
	switch {
	case mixed:
	case f.Pending >= maxPending || f.AtLeast && o.unsent.events > f.Pending*11/10:
		o.unsent.events, o.unsent.oldest, o.unsent.estimated = max(o.unsent.events, f.Pending), max(o.unsent.oldest, f.Oldest), true
	default:
		o.unsent.events, o.unsent.oldest, o.unsent.estimated = f.Pending, f.Oldest, false
	}
	return o
}

// Left returns the time until the relays have sent their backlog. It is 0 without a backlog, or if that does not shrink.
func (o *Outflow) Left() time.Duration {
	if left, ok := o.unsent.left(); ok && o.unsent.oldest > present {
		return left
	}
	return 0
}

// apart reports whether a topic is paused or unavailable. Its events say nothing about the relays or the broker.
func (f *Flow) apart(topic string) bool {
	return slices.ContainsFunc(f.Paused, func(p admintype.Pause) bool { return p.Topic == topic }) ||
		slices.ContainsFunc(f.Held, func(h admintype.HeldTopic) bool { return h.Topic == topic && h.Held && h.Reason != "stalled" })
}

// silence returns the time since an event was last sent.
func (f *Flow) silence() time.Duration {
	if f.LastSent == nil {
		return math.MaxInt64
	}
	return f.Now.Sub(*f.LastSent)
}

// sends reports whether the relays send at present.
func (o *Outflow) sends() bool { return o.unsent.out > 0 || o.Flow.silence() < present }

// unread returns a consumer's backlog. It includes the events that are still in the outbox, because the consumer needs time for them too.
func (o *Outflow) unread(c Consumer, arriving float64) backlog {
	b := backlog{events: c.Lag, in: arriving, out: c.pace.perSecond()}
	// While the relays catch up, events arrive in Kafka faster than they are written. The writers' pace is the one that lasts.
	if slices.ContainsFunc(o.Sample.events, func(e sampled) bool { return e.topic == c.Topic }) && !o.Flow.apart(c.Topic) {
		unsent := o.Sample.unsent(func(topic string) bool { return topic == c.Topic })
		b.events, b.in = b.events+unsent.events, unsent.in
	}
	if c.unreadSince > 0 { // the log knows the age, which a sample can miss
		b.oldest, b.inBroker = c.Oldest, c.Oldest
	}
	for _, e := range o.Sample.events {
		if e.unreadBy(c) {
			b.oldest, b.inBroker = max(b.oldest, seconds(o.Sample.now-e.due)), max(b.inBroker, seconds(o.Sample.now-e.sent))
		}
	}
	return b
}
