// Package measure has what "millrace bench" and the comparison in bench/ share, so that their figures mean the same: the
// counting of a topic's records, the plain producer that shows what the broker can take, and Watermill's forwarder.
package measure

import "time"

// Meter measures the rate of records by the broker's clock. The zero value is ready to use.
type Meter struct {
	first, last    time.Time
	total, atFirst int
}

// Add counts a record that was appended at the given time.
func (m *Meter) Add(at time.Time) {
	switch {
	case m.total == 0 || at.Before(m.first):
		m.first, m.atFirst = at, 1
	case at.Equal(m.first):
		m.atFirst++
	}
	if m.total == 0 || at.After(m.last) {
		m.last = at
	}
	m.total++
}

// Rate returns the time from the first append to the last, and the records a second. Records of the first append do not count.
func (m *Meter) Rate() (seconds, perSecond float64) { return m.RateOf(m.total) }

// RateOf is Rate if only some of the records count, such as those that are no duplicates.
func (m *Meter) RateOf(records int) (seconds, perSecond float64) {
	seconds = m.last.Sub(m.first).Seconds()
	if seconds == 0 {
		return 0, 0
	}
	return seconds, float64(max(records-m.atFirst, 0)) / seconds
}

// Tally counts distinct, duplicated and reordered events. A change of partition counts as reordered. It uses one byte for each
// event. The zero value is ready to use.
type Tally struct {
	Distinct, Duplicated, Reordered int

	seen []bool        // by event
	last map[int]place // by aggregate
}

type place struct {
	event     int
	partition int32
}

// Add counts the next record of a partition. Events are numbered from 0, in the order in which they were written.
func (t *Tally) Add(event, aggregate int, partition int32) {
	if t.last == nil {
		t.last = map[int]place{}
	}
	if event >= len(t.seen) {
		t.seen = append(t.seen, make([]bool, event+1-len(t.seen))...)
	}
	if t.seen[event] {
		t.Duplicated++
		return
	}
	t.seen[event] = true
	t.Distinct++
	before, followed := t.last[aggregate]
	if followed && (event < before.event || partition != before.partition) {
		t.Reordered++
	}
	t.last[aggregate] = place{max(event, before.event), partition}
}
