//go:build gate

package year_test

import (
	"cmp"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// Each of these histories fails without the behaviour that it is named after.
func TestYearsThatNeedAMend(t *testing.T) {
	s := newSite(t, buildCommand(t))
	for _, year := range []struct{ needs, history string }{
		{"a new type waits for the process with its route", "add mail orders; rollback mail; canary mail 4; route mail; upkeep"},
		{"a consumer counts from its declaration", "add books payments; pause search; add search payments; write payments 7; days 70; upkeep"},
		{"a finding outlives its evidence", "send orders 5; recreate orders; write orders 8; upkeep; days 16; upkeep"},
		{"the command leaves what a service keeps", "keep 60; add books payments; upkeep; write payments 4; days 16; reconcile; clean"},
		{"a rebuild repeats no effect", "keep forever; add search payments; write payments 4; days 16; upkeep; upkeep; rebuild search; work"},
		{
			"handled events take effect once more",
			"keep 60; add mail orders; add billing orders; add books orders; write orders 4; refill-handled mail; refill-handled billing; refill-handled books; days 16; upkeep; work; upkeep",
		},
		{"a new format waits for the process that knows it", "add search orders; new-format search 4; work; upkeep"},
		{"an outage makes no process look dead", "add billing orders; rollback billing; outage billing 4; route billing; upkeep"},
		{"a rollback keeps dead letters", "add mail orders; faulty mail 4; rollback mail; replay mail; route mail; upkeep"},
		{"an owed skip keeps its event", "add books orders; rollback books; write orders 4; upkeep; route books; days 16; upkeep; upkeep"},
		{
			"a late repair repeats no effect in a peer",
			"add books orders; truncate-read orders 4; reconcile; write orders 8; days 13; pause books; repair; days 2; upkeep; resume books; work",
		},
		{
			"an offset from before a truncation vouches for nothing",
			"ids on; add billing payments; write payments 8; truncate-read payments 4; truncate payments 6; backup shop; write payments 4; restore shop; work; upkeep",
		},
		{"the log's last row forgets its events", "postgres; add mail orders; write orders 4; days 16; upkeep; upkeep; add search orders; write orders 2"},
		{"a topic without a consumer can be given up", "postgres; write orders 4; days 16; upkeep"},
		{"the switch waits for a paused consumer", "postgres; add mail orders; pause mail; write orders 4; switch; resume mail; work; upkeep"},
		{"an owed skip outlives the switch", "postgres; add mail orders; rollback mail; write orders 4; route mail; switch; days 16; upkeep; upkeep"},
		{"the log waits for no later consumer", "postgres; write orders 4; switch; add mail orders; add books orders; write orders 2"},
		{"a consumer of the log starts at Kafka's first record", "postgres; add mail orders; switch; send orders 4; days 16; upkeep; work; upkeep"},
		{"a loss is logged once", "add mail orders; write orders 2; backup shop; write orders 4; days 9; restore shop; work; backup shop; restore shop; work; upkeep"},
		{"two services share a topic of dead letters", "add mail orders; add books orders; faulty mail 2; refill-handled books; rollback books; upkeep"},
		{"a subscriber declares itself and reads its inbox", "pause shipping; add shipping orders; send orders 4; days 16; upkeep; refill shipping; resume shipping; work"},
		{"a chain pauses, and its poisoned events are named", "add loyalty orders; faulty loyalty 4; pause loyalty; write orders 4; upkeep"},
	} {
		t.Run(year.needs, func(t *testing.T) { s.check(t, parse(year.history), silent) })
	}
}

// TestYears plays YEARS seeds from YEAR_SEED on, or else YEAR_HISTORY. Each seed has a history that begins on Kafka, and one that
// begins on PostgreSQL. Each core plays one at a time.
func TestYears(t *testing.T) {
	command := buildCommand(t)
	if text := os.Getenv("YEAR_HISTORY"); text != "" {
		newSite(t, command).check(t, parse(text), t.Logf)
		return
	}
	first, years := setting(t, "YEAR_SEED", 1), setting(t, "YEARS", 1)
	free := make(chan *site, min(2*years, uint64(runtime.GOMAXPROCS(0))))
	for range cap(free) {
		free <- newSite(t, command)
	}
	for n := range years {
		for broker, h := range map[string]history{"Kafka": generate(first + n), "PostgreSQL": generateOnPostgres(first + n)} {
			t.Run(fmt.Sprint("seed ", first+n, " on ", broker), func(t *testing.T) {
				t.Parallel()
				s := <-free
				defer func() { free <- s }()
				s.check(t, h, silent)
			})
		}
	}
}

func TestAHistoryIsShortenedToTheStepsThatMakeItFail(t *testing.T) {
	h := slices.Concat(generate(1), history{"cause"}, generate(2), history{"effect"}, generate(3))
	require.Equal(t, history{"cause", "effect"}, shorten(h, func(h history) bool {
		return slices.Contains(h, "cause") && slices.Contains(h, "effect")
	}))
}

func setting(t *testing.T, name string, otherwise uint64) uint64 {
	t.Helper()
	n, err := strconv.ParseUint(cmp.Or(os.Getenv(name), strconv.FormatUint(otherwise, 10)), 10, 64)
	require.NoError(t, err, name)
	return n
}

func silent(string, ...any) {}

// check plays a history. If that fails, check shortens it for YEAR_SHORTEN seconds.
func (s *site) check(t *testing.T, h history, log func(string, ...any)) {
	t.Helper()
	first := s.play(h, log)
	if first == nil {
		return
	}
	last, until := first, time.Now().Add(time.Duration(setting(t, "YEAR_SHORTEN", 60))*time.Second)
	short := shorten(h[:first.played], func(h history) bool {
		if time.Now().After(until) {
			return false
		}
		again := s.play(h, silent)
		if again == nil || again.rule != first.rule {
			return false
		}
		last = again
		return true
	})
	var failing require.TestingT = t
	if first.rule != stepFailed {
		failing = testkit.Promise(t)
	}
	require.Fail(failing, string(last.rule), "%s\nYEAR_HISTORY='%s'", last.detail, short)
}

// failure ends a history. Steps and oracle panic with it, because a failed test could not go on to shorten the history.
type failure struct {
	rule   rule
	detail string
	played int // steps, with the one that failed
}

func fail(broken rule, format string, args ...any) {
	panic(&failure{rule: broken, detail: fmt.Sprintf(format, args...)})
}

func check(err error) {
	if err != nil {
		fail(stepFailed, "%v", err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// play plays a history in a world of its own, and then lets an operator clear up.
func (s *site) play(h history, log func(string, ...any)) (failed *failure) {
	played, doing := 0, "the start"
	defer func() {
		switch r := recover().(type) {
		case nil:
		case *failure:
			r.played, r.detail = played, fmt.Sprintf("at %s: %s", doing, r.detail)
			failed = r
		default:
			panic(r)
		}
	}()
	w := s.newWorld(s.blank(h), log)
	defer w.close()
	for _, step := range h {
		played, doing = played+1, strconv.Quote(step)
		w.take(step)
	}
	doing = "the end"
	w.clearUp()
	return nil
}
