package bench

import (
	"cmp"
	"maps"
	"slices"
	"sort"
	"time"
)

// The stages that can limit a run. LimitRate says that the run reached its fixed rate.
const (
	LimitRate     = "rate"
	LimitWriters  = "writers"
	LimitRelay    = "relay"
	LimitConsumer = "consumer"
	LimitProof    = "proof"
	LimitDeletion = "deletion"
)

const (
	// flatGrowth is how much the size may grow in the last third of a flat run.
	flatGrowth = 0.2
	// reachedShare is how much of a fixed rate a flat run must reach.
	reachedShare = 0.95
	// leastAllowed is a backlog that never makes the writers wait.
	leastAllowed = 1000
	// The writers wait while the newest proof, or the oldest row, is older than so many windows.
	proofWindows, oldestWindows = 2, 3
	// waitingShare is the part of the time that the writers must wait, for another stage to count as the limit.
	waitingShare = 0.1
)

// SteadyRun holds the figures of one system under one workload. Rates and costs are those of the last two thirds of the run.
type SteadyRun struct {
	Workload, System string
	Events           int
	Seconds          float64

	// EventsPerSecond is the rate of the slowest stage. Limit is the stage that the writers waited for most.
	EventsPerSecond float64
	Limit           string
	// Flat says that the backlog did not grow, nor the size if rows are deleted. At a fixed rate, the run also reached it, and
	// upkeep was not overdue.
	Flat bool
	// TooShort says that the run is not flat only because its tables were still filling: they grew no faster than the number of
	// events that they had to hold.
	TooShort bool

	// These describe the last third. SizeGrowth is its largest size over the largest size before, minus 1.
	Bytes, SizeGrowth                             float64
	Backlog, ProofAgeSeconds, OldestRowAgeSeconds float64 // the largest of each

	// BytesPerEvent is the size over the number of stored events. With upkeep, it includes dead rows and free space.
	// InboxBytesPerEvent is the part of it that recognises duplicates.
	BytesPerEvent, InboxBytesPerEvent float64
	WALBytesPerEvent                  float64
	// These are microseconds for each event. CPU is that of writers, relay, consumers and upkeep.
	CPU                   float64
	PostgresCPU, KafkaCPU *float64

	Lost, Duplicated, Reordered int
	Reconciliations, Unbalanced int
}

// flow is the state of all stages at a moment.
type flow struct {
	seconds                   float64
	written, relayed, handled float64 // events so far
	allowed                   float64 // the backlog at which the writers wait
	upkeep                    bool    // whether the ages are measured
	proofAge, oldestAge       float64 // seconds
	bytes, inboxBytes         float64
}

// allowance returns the backlog that the consumers handle in about a second.
func allowance(before []flow, now flow) float64 {
	for _, then := range slices.Backward(before) {
		if took := now.seconds - then.seconds; took >= 1 {
			return max(leastAllowed, (now.handled-then.handled)/took)
		}
	}
	return leastAllowed
}

// overdue returns the stage of upkeep that is too far behind, or "".
func (f flow) overdue(window time.Duration) string {
	switch {
	case f.proofAge > proofWindows*window.Seconds():
		return LimitProof
	case f.oldestAge > oldestWindows*window.Seconds():
		return LimitDeletion
	}
	return ""
}

// awaited returns the stage that the writers wait for, or "". A backlog near its allowance counts, because it falls in steps.
func (f flow) awaited(window time.Duration) string {
	switch stage := f.overdue(window); {
	case stage != "" || f.written-f.handled < f.allowed/2:
		return stage
	case f.written-f.relayed > f.relayed-f.handled:
		return LimitRelay
	}
	return LimitConsumer
}

// judge finds the figures that follow from a run's samples. fixedRate is 0 if the backlog throttled the writers.
func judge(all []flow, window time.Duration, fixedRate float64) SteadyRun {
	empty, end := all[0], all[len(all)-1]
	measured := all[min(firstAt(all, end.seconds/3), len(all)-2):]
	r := SteadyRun{Seconds: end.seconds, EventsPerSecond: slowestRate(all, measured), Limit: limit(measured, window)}

	var before, stored, bytes, inboxBytes float64
	var backlog []sample
	overdue := false
	for n, f := range measured {
		backlog = append(backlog, sample{f.seconds, f.written - f.handled})
		stored += f.written - f.deleted(all)
		bytes, inboxBytes = bytes+f.bytes-empty.bytes, inboxBytes+f.inboxBytes-empty.inboxBytes
		if n == 0 || f.seconds < end.seconds*2/3 {
			before = max(before, f.bytes)
			continue
		}
		r.Bytes, r.Backlog = max(r.Bytes, f.bytes), max(r.Backlog, f.written-f.handled)
		r.ProofAgeSeconds, r.OldestRowAgeSeconds = max(r.ProofAgeSeconds, f.proofAge), max(r.OldestRowAgeSeconds, f.oldestAge)
		overdue = overdue || f.overdue(window) != ""
	}
	r.SizeGrowth = r.Bytes/before - 1
	r.BytesPerEvent, r.InboxBytesPerEvent = bytes/max(stored, 1), inboxBytes/max(stored, 1)
	keptUp := r.EventsPerSecond > 0 && flat(backlog, r.EventsPerSecond)
	if fixedRate > 0 {
		if r.EventsPerSecond >= reachedShare*fixedRate && !overdue {
			r.Limit = LimitRate
		} else {
			keptUp = false
		}
	}
	r.Flat = keptUp && (r.SizeGrowth <= flatGrowth || !end.upkeep)
	if keptUp && !r.Flat {
		needed := mostHeld(all, window) / max(mostHeld(all[:firstAt(all, end.seconds*2/3)], window), 1)
		r.TooShort = (1+r.SizeGrowth)/needed <= 1+flatGrowth
	}
	return r
}

// mostHeld returns the largest number of events that have taken up space at the same time. A file keeps that size, so it still
// grows whenever the rate or the delay of upkeep sets a record. A deleted event counts for another window, because an index
// reuses a page only after two vacuums.
func mostHeld(all []flow, window time.Duration) (most float64) {
	for _, f := range all {
		most = max(most, f.written-all[firstAt(all, f.seconds-window.Seconds())].deleted(all))
	}
	return most
}

// firstAt returns the index of the first sample at or after a time.
func firstAt(all []flow, seconds float64) int {
	return sort.Search(len(all), func(n int) bool { return all[n].seconds >= seconds })
}

// writtenBy returns how many events had been written at a time.
func writtenBy(all []flow, seconds float64) float64 {
	n := min(firstAt(all, seconds), len(all)-1)
	if n == 0 {
		return 0
	}
	a, b := all[n-1], all[n]
	return a.written + (b.written-a.written)*(seconds-a.seconds)/(b.seconds-a.seconds)
}

// proven and deleted turn ages into numbers of events, because counting rows would be a load of its own.
func (f flow) proven(all []flow) float64 { return writtenBy(all, f.seconds-f.proofAge) }

func (f flow) deleted(all []flow) float64 {
	if !f.upkeep {
		return 0
	}
	return writtenBy(all, f.seconds-f.oldestAge)
}

// slowestRate returns the events a second of the slowest stage. So a backlog that grows within its allowance adds nothing.
func slowestRate(all, measured []flow) float64 {
	rate := func(passed func(flow) float64) float64 {
		counts := make([]sample, len(measured))
		for n, f := range measured {
			counts[n] = sample{f.seconds, passed(f)}
		}
		return slope(counts)
	}
	least := min(rate(func(f flow) float64 { return f.written }), rate(func(f flow) float64 { return f.handled }))
	if measured[0].upkeep {
		least = min(least, rate(func(f flow) float64 { return f.proven(all) }), rate(func(f flow) float64 { return f.deleted(all) }))
	}
	return max(least, 0)
}

// limit returns the stage that the writers waited for most, or LimitWriters if they hardly waited.
func limit(measured []flow, window time.Duration) string {
	waits := map[string]float64{LimitWriters: waitingShare * float64(len(measured))}
	for _, f := range measured {
		if stage := f.awaited(window); stage != "" {
			waits[stage]++
		}
	}
	return slices.MaxFunc(slices.Sorted(maps.Keys(waits)), func(a, b string) int { return cmp.Compare(waits[a], waits[b]) })
}

// costs divides what was used between two moments by the events handled meanwhile. upkeep is the processor time of the upkeep
// processes, which is known only for the whole run.
func (r *SteadyRun) costs(from, to usage, upkeep time.Duration) {
	events := float64(max(to.handled-from.handled, 1))
	each := func(from, to *time.Duration) *float64 {
		if from == nil || to == nil {
			return nil
		}
		return new(float64((*to - *from).Microseconds()) / events)
	}
	r.WALBytesPerEvent = (to.wal - from.wal) / events
	r.CPU = *each(&from.own, &to.own) + float64(upkeep.Microseconds())/float64(r.Events)
	r.PostgresCPU, r.KafkaCPU = each(from.postgres, to.postgres), each(from.kafka, to.kafka)
}
