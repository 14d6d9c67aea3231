package bench

import (
	"bytes"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/cmd/app/internal/broker"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/measure"
)

// Figures holds the results of a measurement. A figure that was not measured is nil.
type Figures struct {
	Events  int
	Seconds float64 // from the first append of the relay's records to the last, by the broker's clock

	// EventsPerSecond excludes the events of the first append, because timing starts there.
	EventsPerSecond float64
	// LimitPerSecond is the rate to compare with, measured in the same run.
	LimitPerSecond *float64

	// P50Milliseconds and P99Milliseconds are from the return of a commit until a consumer has the event.
	P50Milliseconds, P99Milliseconds *float64

	// RSSMiB is the peak memory of the relay process, or nil if the system does not report it. CPUSeconds is its total processor
	// time.
	RSSMiB, CPUSeconds *float64

	IdleQueriesPerSecond *float64 // of a relay that has nothing to do

	Lost, Duplicated, Reordered int

	// DeadTuples counts the dead rows in outbox and outbox_receipt_batch at the end. Every poll would have to skip them.
	DeadTuples Tuples
}

// Tuples are counts of rows by table.
type Tuples struct{ Outbox, Receipt int64 }

// consumption holds the resources that a relay process used.
type consumption struct {
	cpu     time.Duration
	rssMiB  float64
	rssTold bool
}

func (f *Figures) used(u consumption) {
	f.CPUSeconds = new(u.cpu.Seconds())
	if u.rssTold {
		f.RSSMiB = new(u.rssMiB)
	}
}

func (f *Figures) waited(latencies []time.Duration) {
	f.P50Milliseconds, f.P99Milliseconds = new(percentile(latencies, 50)), new(percentile(latencies, 99))
}

func (f *Figures) counted(t *tally) {
	f.Lost, f.Duplicated, f.Reordered = t.lost(), t.Duplicated, t.Reordered
}

// also adds the lost, duplicated and reordered events of another part of the measurement.
func (f *Figures) also(part Figures) {
	f.Lost, f.Duplicated, f.Reordered = f.Lost+part.Lost, f.Duplicated+part.Duplicated, f.Reordered+part.Reordered
}

// tally counts the lost, duplicated and reordered events of a load.
type tally struct {
	measure.Tally

	load     load
	expected int
}

func newTally(l load, expected int) *tally { return &tally{load: l, expected: expected} }

// add counts the next record of a partition. It ignores a record with a changed payload, so that event counts as lost.
func (t *tally) add(r *kgo.Record) {
	if n, ok := number(broker.Header(r, event.IDKey)); ok && bytes.Equal(r.Value, t.load.payload(n)) {
		t.Add(n, n%t.load.aggregates, r.Partition)
	}
}

func (t *tally) lost() int { return t.expected - t.Distinct }

// percentile is the smallest value that p percent of all do not exceed, in milliseconds.
func percentile(all []time.Duration, p int) float64 {
	if len(all) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(all))
	index := (len(sorted)*p + 99) / 100
	return float64(sorted[index-1].Microseconds()) / 1000
}
