package doctor

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/millrace-go/millrace/internal/views/calls"
	"github.com/millrace-go/millrace/internal/views/progress"
	"github.com/millrace-go/millrace/internal/views/timers"
	"github.com/millrace-go/millrace/internal/views/verdict"
)

// maxCounted is where a check stops counting rows.
const maxCounted = 100_000

var stuckTimers = subject{
	names: []string{"outbox.timers"},
	needs: postgresService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		const name = "outbox.timers"
		t, err := timers.Count(ctx, e.DB, e.config.Schema, maxCounted)
		switch {
		case err != nil:
			return nil, err
		case t.Refused > 0:
			return []Check{warning(name, "timers whose event the outbox refuses: %d, the oldest due %s ago; other overdue timers: %d. See the errors with: millrace timers list",
				t.Refused, rounded(t.RefusedFor), t.Overdue)}, nil
		case t.Late():
			return []Check{warning(name, "overdue timers: %d, the oldest due %s ago. Check that a relay runs and that no long transaction holds them, and see: millrace timers list",
				t.Overdue, rounded(t.OverdueFor))}, nil
		}
		return []Check{ok(name, "none is refused or late; waiting (up to %d): %d", maxCounted, t.Waiting)}, nil
	},
}

var overdueSeries = subject{
	names: []string{"outbox.series"},
	needs: postgresService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		const name = "outbox.series"
		t, err := timers.CountSeries(ctx, e.DB, e.config.Schema)
		switch {
		case err != nil:
			return nil, err
		case t.Overdue > 0:
			return []Check{warning(name, "overdue series: %d, the oldest due %s ago. Check that a running process declares them, and see: millrace timers list",
				t.Overdue, rounded(t.OverdueFor))}, nil
		}
		return []Check{ok(name, "none is overdue; waiting: %d", t.Waiting)}, nil
	},
}

var longestWait = subject{
	names: []string{"consumer.waiting"},
	needs: postgresService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		const name = "consumer.waiting"
		waits, err := progress.Waits(ctx, e.DB, e.config.Schema)
		if err != nil {
			return nil, err
		}
		unread, err := e.unread(ctx)
		var gap string
		if err != nil { // other checks report the broker, and the inbox is still worth a result
			gap = "; the age of unread events is unknown"
		}
		waits = slices.DeleteFunc(append(waits, unread...), func(w progress.Wait) bool { return w.Paused || w.Oldest == 0 })
		slices.SortStableFunc(waits, func(a, b progress.Wait) int { return cmp.Compare(b.Oldest, a.Oldest) })
		switch n := slices.IndexFunc(waits, progress.Wait.Late); {
		case len(waits) == 0:
			return []Check{ok(name, "no event waits, except for paused consumers%s", gap)}, nil
		case n < 0 && waits[0].Parked > 0:
			return []Check{ok(name, "the longest wait is %s, in consumer %s%s. Its parked events: %d; see why with: millrace dlq groups --state parked",
				rounded(waits[0].Oldest), waits[0].Consumer, gap, waits[0].Parked)}, nil
		case n < 0:
			return []Check{ok(name, "the longest wait is %s, in consumer %s%s", rounded(waits[0].Oldest), waits[0].Consumer, gap)}, nil
		case waits[n].Parked+waits[n].Blocked == 0:
			return []Check{warning(name, "consumer %s has an unread event of topic %s that is %s old. See: millrace lag",
				waits[n].Consumer, waits[n].Topic, rounded(waits[n].Oldest))}, nil
		default:
			w := waits[n]
			return []Check{warning(name, "consumer %s has %d parked and %d blocked events of topic %s. The oldest has waited for %s, and retries are %s overdue. "+
				"See why with: millrace dlq groups --state parked", w.Consumer, w.Parked, w.Blocked, w.Topic, rounded(w.Oldest), rounded(w.Overdue))}, nil
		}
	},
}

// unread returns the age of each consumer's first unread event.
func (e *examination) unread(ctx context.Context) (waits []progress.Wait, err error) {
	ctx, cancel := context.WithTimeout(ctx, e.config.Timeout/2)
	defer cancel()
	var consumers []progress.Consumer
	var ages progress.Ages
	switch {
	case e.Alone:
		consumers, err = progress.Cursors(ctx, e.DB, e.config.Schema)
	case e.Kafka == nil:
		return nil, errors.New("there is no connection to Kafka")
	default:
		if consumers, err = progress.Consumers(ctx, e.DB, e.config.Schema, e.Kafka); err != nil {
			return nil, err
		}
		var groups []progress.Group
		for _, c := range consumers {
			groups = append(groups, progress.Group{Group: c.Name, Partitions: c.Partitions})
		}
		ages, err = progress.ReadAges(ctx, e.Kafka, groups)
	}
	for _, c := range consumers {
		waits = append(waits, progress.Wait{Consumer: c.Name, Topic: c.Topic, Paused: c.Paused, Oldest: max(c.Oldest, ages[[2]string{c.Name, c.Topic}])})
	}
	return waits, err
}

var deadLetters = subject{
	names: []string{"inbox.dead_letters"},
	needs: postgresService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		const name = "inbox.dead_letters"
		groups, more, err := verdict.DeadLetters(ctx, e.DB, e.config.Schema)
		switch {
		case err != nil:
			return nil, err
		case len(groups) == 0:
			return []Check{ok(name, "none")}, nil
		}
		var all int64
		for _, g := range groups {
			all += g.Count
		}
		var atLeast string
		if more {
			atLeast = "at least "
		}
		return []Check{warning(name, "dead letters: %s%d, of which consumer %s has %d from topic %s. See their errors with: millrace dlq groups",
			atLeast, all, groups[0].Consumer, groups[0].Count, groups[0].Topic)}, nil
	},
}

var unknownCalls = subject{
	names: []string{"inbox.unknown_calls"},
	needs: postgresService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		const name = "inbox.unknown_calls"
		totals, err := calls.Count(ctx, e.DB, e.config.Schema, maxCounted)
		if err != nil {
			return nil, err
		}
		var all int64
		for _, t := range totals {
			all += t.Calls
		}
		if all > 0 {
			return []Check{warning(name, "external calls that may or may not have taken effect: %d, for example in %s. See: millrace calls list", all, totals[0].Consumer)}, nil
		}
		return []Check{ok(name, "none")}, nil
	},
}
