package bench

import (
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/tools/measure"
)

var (
	Percentile = percentile
	NthOf      = nthOf
	Own        = own
)

// Rate returns a meter's result for records with the given times.
func Rate(at ...time.Time) (seconds, perSecond float64) {
	var m measure.Meter
	for _, t := range at {
		m.Add(t)
	}
	return m.Rate()
}

// Count returns a tally's result for the records. expected is the number of written events.
func Count(aggregates, expected int, records ...*kgo.Record) (lost, duplicated, reordered int) {
	t := newTally(load{aggregates, DefaultPayloadBytes}, expected)
	for _, r := range records {
		t.add(r)
	}
	return t.lost(), t.Duplicated, t.Reordered
}

// Record returns the record that a relay sends for event n.
func Record(aggregates, n int) (*kgo.Record, error) {
	r, err := load{aggregates, DefaultPayloadBytes}.record(n)
	return &r, err
}

// Payload returns the payload of event n.
func Payload(size, n int) []byte { return load{manyAggregates, size}.payload(n) }

// Flat judges a backlog sampled once a second.
func Flat(backlog []float64, writtenPerSecond float64) bool {
	samples := make([]sample, len(backlog))
	for i, events := range backlog {
		samples[i] = sample{float64(i), events}
	}
	return flat(samples, writtenPerSecond)
}

// Took returns a consumer's duration for the given number of events, from the times at which they ended.
func Took(events int, ended ...time.Time) time.Duration {
	c := consumer{events: events, handled: make(chan struct{})}
	for _, at := range ended {
		c.took(ended[0], at)
	}
	return c.last.Sub(c.first)
}

// Moment is the state of a steady run: events so far, ages in seconds, and the size.
type Moment struct{ Written, Relayed, Handled, ProofAge, OldestAge, Bytes float64 }

// Judge returns the figures of a run of a minute with upkeep, which is sampled once a second.
func Judge(window time.Duration, fixedRate float64, at func(second float64) Moment) SteadyRun {
	var all []flow
	for second := 0.0; second <= 60; second++ {
		m := at(second)
		f := flow{
			seconds: second, written: m.Written, relayed: m.Relayed, handled: m.Handled,
			upkeep: true, proofAge: m.ProofAge, oldestAge: m.OldestAge, bytes: m.Bytes,
		}
		f.allowed = allowance(all, f)
		all = append(all, f)
	}
	return judge(all, window, fixedRate)
}
