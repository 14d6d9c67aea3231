package engine

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

// check is what must hold at any time.
func (w *world) check(*rapid.T) {
	for n, s := range w.e.Shards {
		for _, f := range laneFrontiers([]*Shard{s}) {
			excluded := strings.Split(f.Excluded, ",")
			w.covered(n, f.Frontier, "settled of "+f.Topic, func(t string) bool { return f.Topic == "" && !slices.Contains(excluded, t) || t == f.Topic })
		}
		if s.Main.Settled.Position < w.settled[s] {
			w.Fatalf("the frontier of shard %d went back from %d to %d", n, w.settled[s], s.Main.Settled.Position)
		}
		w.settled[s] = s.Main.Settled.Position
		if s.inFlight < 0 || s.rows < 0 || s.bytes < 0 {
			w.Fatalf("shard %d counts %d in flight, %d rows, %d bytes", n, s.inFlight, s.rows, s.bytes)
		}
	}
	for n, f := range w.stored {
		w.covered(n, f, "stored", func(topic string) bool { _, lane := w.lanes[n][topic]; return !lane })
		for topic, l := range w.lanes[n] {
			w.covered(n, l.Frontier, "stored of "+topic, func(t string) bool { return t == topic })
		}
	}
	rows, bytes := 0, int64(0)
	for _, q := range w.e.order {
		rows, bytes = rows+q.rows, bytes+q.bytes
		if s := q.sending; s.Rows > 1 && s.Bytes > w.e.config.MaxUnsettledBytes/2 || q.inFlight == 0 && s != (Room{}) {
			w.Fatalf("%s has %+v in %d batches", q.topic, s, q.inFlight)
		}
	}
	if w.e.Rows != rows || w.e.Bytes != bytes || rows > w.e.config.MaxUnsettled || w.e.Bytes > w.e.config.MaxUnsettledBytes+1000 {
		w.Fatalf("%d events, %d bytes in memory, the topics have %d and %d", w.e.Rows, w.e.Bytes, rows, bytes)
	}
}

// covered says whether every event a frontier claims to have seen has its receipt or a row.
func (w *world) covered(n int16, f Frontier, which string, of func(topic string) bool) {
	for _, e := range w.events {
		if e.shard == n && of(e.topic) && e.position <= f.Position && w.snapshots[f.Snapshot][e.tx] && !w.away(e.position) {
			w.Fatalf("the %s frontier (%s, %d) of shard %d is ahead of event %d", which, f.Snapshot, f.Position, n, e.position)
		}
	}
}

// idleRounds is the number of extra rounds after everything is settled. They reveal work that the engine should not do.
const idleRounds = 12

// finish ends all faults and works until nothing is left to do, and a little longer.
func (w *world) finish() {
	w.faults, w.ending = false, true
	clear(w.pauses.Topics)
	clear(w.pauses.Aggregates)
	clear(w.missing)
	w.control++
	for tx := range w.open {
		w.committed[tx] = true
	}
	clear(w.open)
	w.moved("commit")
	idle := 0
	for range 40 * (len(w.events) + 10) {
		if w.unfinished() != "" {
			idle = 0
		} else if idle++; idle > idleRounds {
			return
		}
		w.take(nil)
		w.read(nil)
		w.take(nil)
		w.rowsDo(nil)
		w.rowsDo(nil)
		w.e.TryHeld(w.now)
		w.send(nil)
		if len(w.inFlight) > 0 {
			w.answer(nil)
		}
		w.settle(nil)
		w.release(nil)
		w.claim(nil)
		w.store(nil)
		w.wait(nil)
		w.check(nil)
		for _, r := range w.rows {
			if r.State == StateQuarantined && r.Blocks && (!r.revivable() || r.revision > 0) {
				r.revision++
				r.State, r.due = StateRetrying, w.now
				w.control++
				w.moved("retry")
			}
		}
	}
	if left := w.unfinished(); left != "" {
		w.Fatal(left)
	}
}

// unfinished describes the remaining work, if any.
func (w *world) unfinished() string {
	if len(w.requests) > 0 {
		return fmt.Sprintf("discards were never carried out: %v", w.requests)
	}
	for _, e := range w.events {
		if w.committed[e.tx] && !w.receipts[e.position] && !(e.excused && w.rows[e.position] != nil && !w.rows[e.position].Blocks && w.rows[e.position].due.IsZero()) {
			return fmt.Sprintf("event %d was never settled: %+v", e.position, w.rows[e.position])
		}
	}
	for n := range w.shards {
		if len(w.lanes[n]) > 0 {
			return fmt.Sprintf("shard %d still has lanes: %v", n, w.lanes[n])
		}
	}
	return ""
}

// transitionTable lists an event's allowed transitions, one on each line: step, state before, state after and a tag. "both" transitions
// occur in the Promela model and in these histories. "engine" transitions occur only in the histories, which also cover schedules and
// operators. "model" transitions are required only of the model, because the histories are too short to reach them reliably. The main
// example is a refused follower. "rare" transitions may occur in the histories but are not required. lab/model/run checks the model in the
// same way: all its listed transitions occur, and no others. The histories do not cover timing or outbox.Subscriber.RunOnce.
const transitionTable = "../../../lab/model/transitions.txt"

// enoughHistories is how many random histories with a backlog are sure to have every transition.
const enoughHistories = 75_000

// transitions records which of the table's transitions have occurred.
type transitions map[string]bool

func readTransitions(t *testing.T) transitions {
	t.Helper()
	raw, err := os.ReadFile(transitionTable)
	require.NoError(t, err)
	table := transitions{}
	for line := range strings.Lines(string(raw)) {
		transition := line[:strings.LastIndexByte(line, ' ')]
		require.NotContains(t, table, transition)
		table[transition] = strings.HasSuffix(line, " model\n") || strings.HasSuffix(line, " rare\n")
	}
	return table
}

// complete fails if the table has transitions that never occur.
func (seen transitions) complete(t *testing.T) {
	t.Helper()
	if n, err := strconv.Atoi(flag.Lookup("rapid.checks").Value.String()); err != nil || n < enoughHistories {
		return
	}
	maps.DeleteFunc(seen, func(_ string, occurred bool) bool { return occurred })
	require.Empty(t, slices.Sorted(maps.Keys(seen)), "these never occur")
}

// eventState is the state of an event's row, or "sent" with a receipt; and whether it is on the topic.
type eventState struct {
	name string
	wire bool
}

func (s eventState) String() string {
	if s.wire {
		return s.name + "+wire"
	}
	return s.name
}

func (w *world) stateOf(e *modelEvent) eventState {
	s := eventState{"pending", w.wire[e.position]}
	switch r := w.rows[e.position]; {
	case !w.committed[e.tx]:
		s.name = "uncommitted"
	case w.receipts[e.position]:
		s.name = "sent"
	case r != nil:
		s.name = r.State
	}
	return s
}

// moved records the state changes that a step caused.
func (w *world) moved(step string) {
	for n, e := range w.events {
		if n == len(w.states) {
			w.states = append(w.states, eventState{name: "uncommitted"})
		}
		to := w.stateOf(e)
		if to == w.states[n] {
			continue
		}
		transition := step + " " + w.states[n].String() + " " + to.String()
		w.states[n] = to
		if _, allowed := w.transitions[transition]; !allowed {
			w.Fatalf("event %d: %s is not among the transitions of %s", e.position, transition, transitionTable)
		}
		w.transitions[transition] = true
	}
}
