package main

import (
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/tools/measure"
)

// tally counts one contender's records. It keeps none of them.
type tally struct {
	measure.Tally

	appends measure.Meter
	events  int
	keys    int
}

func newTally(events, keys int) *tally { return &tally{events: events, keys: keys} }

// add counts the next record of a partition. A record counts as an event only if its payload matches exactly.
func (t *tally) add(r *kgo.Record) {
	t.appends.Add(r.Timestamp)
	if n, ok := number(r.Value, t.keys); ok && n < t.events {
		t.Add(n, n%t.keys, r.Partition)
	}
}

func (t *tally) lost() int { return t.events - t.Distinct }

// rate returns the time from the first append to the last, and the events per second. It excludes duplicates and the
// events of the first append.
func (t *tally) rate() (seconds, perSecond float64) { return t.appends.RateOf(t.Distinct) }
