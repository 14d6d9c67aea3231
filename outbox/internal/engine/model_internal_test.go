package engine

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/transport"
)

// world is a model of everything around an engine: transactions that commit in any order, the statements, a broker with a lane a
// key, receipts, parked rows, stored frontiers, and operators. Writers of one key exclude each other, as if they locked the
// aggregate's row. So a key's order equals the order of its positions.
type world struct {
	*rapid.T
	exact  bool // nothing may be sent twice
	shards int16
	faults bool
	ending bool
	e      *Engine
	now    time.Time

	events    []*modelEvent // in the order of their positions
	at        map[int64]*modelEvent
	sequence  int64        // the last position taken
	open      map[int]bool // transactions
	committed map[int]bool
	locked    map[string]int // key -> transaction
	snapshots map[string]map[int]bool
	receipts  map[int64]bool
	rows      map[int64]*modelRow
	entries   int
	pauses    Pauses
	control   int64
	requests  map[int64]bool // outbox_discard
	dropped   map[int64]bool // discarded on request

	version map[int16]int64
	stored  map[int16]Frontier
	lanes   map[int16]map[string]LaneRow
	settled map[*Shard]int64

	plan     *ReadPlan
	result   ReadResult
	seen     int64  // control version
	slot     func() // the end of what is being done with parked rows
	claims   int    // that brought shards
	inFlight []*Batch
	verdicts map[*Batch][]error
	missing  map[string]bool // topics
	shut     map[string]uint64
	wire     map[int64]bool

	storing    func() // the end of the running write of lanes and frontiers
	takeovers  map[int16]int
	suspects   map[int16]guard  // as in outbox_shard
	deadly     map[int64]bool   // enough relays died while sending it alone
	partitions map[string]int32 // confirmed; they only grow
	readUnder  map[*Item]int32  // the number that was confirmed when the event was read

	states      []eventState
	transitions transitions

	keyCount   int        // different partition keys
	aggregates int        // that share one
	rate       int        // one request in so many fails for now, and one for good
	rng        *rand.Rand // decides instead of rapid, if there is one: long histories are too much to make shorter
}

type modelEvent struct {
	position  int64
	tx        int
	key       string
	shard     int16
	topic     string
	aggregate string
	due       time.Time // scheduled; zero = not
	excused   bool      // it was scheduled, or an operator took it out of the order
	broken    bool      // it cannot be decoded, until everything is well
	stubborn  bool      // it fails without a reason, until everything is well
}

type modelRow struct {
	ParkedAs
	entry    int
	override string
	due      time.Time
	updated  time.Time
	revision int
}

func newWorld(t *rapid.T, faults bool, seen transitions) *world {
	config := Config{MaxUnsettled: rapid.SampledFrom([]int{1, 3, 8, 12, 40}).Draw(t, "MaxUnsettled"), MaxUnsettledBytes: int64(rapid.IntRange(300, 8000).Draw(t, "MaxUnsettledBytes")),
		BatchSize: rapid.IntRange(1, 4).Draw(t, "BatchSize"), MaxInFlight: 3, MaxAttempts: rapid.IntRange(1, 3).Draw(t, "MaxAttempts")}
	fill(&config)
	if faults && rapid.IntRange(0, 3).Draw(t, "policy") == 0 {
		config.Skip = map[string]bool{"topic-0": true}
	}
	w := &world{
		keyCount: rapid.SampledFrom([]int{1, 2, 4}).Draw(t, "keys"), rate: rapid.SampledFrom([]int{3, 11}).Draw(t, "rate"), aggregates: rapid.IntRange(1, 2).Draw(t, "aggregates"),
		T: t, transitions: seen, exact: !faults, shards: int16(rapid.IntRange(1, 3).Draw(t, "shards")), faults: faults, e: New(config, -1), now: time.Unix(1, 0),
		open: map[int]bool{}, committed: map[int]bool{}, locked: map[string]int{}, snapshots: map[string]map[int]bool{"1:1:": {}},
		at: map[int64]*modelEvent{}, requests: map[int64]bool{}, dropped: map[int64]bool{},
		receipts: map[int64]bool{}, rows: map[int64]*modelRow{}, control: 1, version: map[int16]int64{}, stored: map[int16]Frontier{},
		lanes: map[int16]map[string]LaneRow{}, settled: map[*Shard]int64{}, missing: map[string]bool{},
		verdicts: map[*Batch][]error{}, shut: map[string]uint64{}, wire: map[int64]bool{},
		takeovers: map[int16]int{}, suspects: map[int16]guard{}, deadly: map[int64]bool{}, partitions: map[string]int32{}, readUnder: map[*Item]int32{},
		pauses: Pauses{Topics: map[string]bool{}, Aggregates: map[Aggregate]bool{}},
	}
	w.e.Window = int64(rapid.IntRange(1, 8).Draw(t, "window"))
	w.e.few, w.e.atOnce = rapid.SampledFrom([]int{0, 1, fewHeld}).Draw(t, "few"), rapid.SampledFrom([]int{1, 2, lanesAtOnce}).Draw(t, "at once")
	for n := range w.shards {
		w.stored[n] = Frontier{"1:1:", 0}
		w.lanes[n] = map[string]LaneRow{}
		w.adopt(n)
	}
	return w
}

// pick is a number from 0 to most.
func (w *world) pick(most int, of string) int {
	if w.rng != nil {
		return w.rng.IntN(most + 1)
	}
	return rapid.IntRange(0, most).Draw(w.T, of)
}

// some is a number from 1 to most.
func (w *world) some(most int, of string) int {
	if w.ending {
		return most
	}
	return 1 + w.pick(most-1, of)
}

func (w *world) adopt(n int16) {
	w.version[n]++
	c := Claimed{Shard: n, ClaimVersion: w.version[n], Frontier: w.stored[n], Keys: w.keys(n)}
	c.Takeovers, c.Suspect, c.SuspectTries = w.takeovers[n], w.suspects[n].suspect, w.suspects[n].tries
	if c.SuspectTries >= crashTries {
		w.deadly[c.Suspect] = true
		if e := w.at[c.Suspect]; w.e.config.Skip[e.topic] {
			e.excused = true // its followers may pass before its row is written
		}
	}
	for _, e := range w.events {
		if e.shard == n && w.committed[e.tx] && (w.away(e.position) || c.Takeovers >= GuardAfter) {
			c.ResumeTo = max(c.ResumeTo, e.position)
		}
	}
	for _, topic := range slices.Sorted(maps.Keys(w.lanes[n])) {
		c.Lanes = append(c.Lanes, w.lanes[n][topic])
	}
	w.e.Adopt(c)
	w.e.Version = 0 // as the session does
	w.claims++
}

// keys is parked_keys.sql.
func (w *world) keys(n int16) []KeyRow {
	rows := map[OrderKey]*KeyRow{}
	first := map[OrderKey]int{}
	for _, r := range w.rows {
		if r.Event.Shard != n || !r.Blocks {
			continue
		}
		k := rows[r.orderKey()]
		if k == nil {
			k = &KeyRow{Shard: n, OrderKey: r.orderKey()}
			rows[k.OrderKey] = k
		}
		k.Head = k.Head || r.State != StateBlocked
		if first[k.OrderKey] == 0 || r.entry < first[k.OrderKey] {
			first[k.OrderKey] = r.entry
			k.Aggregate = Aggregate{r.AggregateType, r.AggregateID}
		}
	}
	var all []KeyRow
	for _, k := range rows {
		all = append(all, *k)
	}
	slices.SortFunc(all, func(a, b KeyRow) int { return strings.Compare(a.Topic+a.Key, b.Topic+b.Key) })
	return all
}

// operate is what people do.
func (w *world) operate(*rapid.T) {
	key := fmt.Sprint("key-", w.pick(w.keyCount-1, "key"), "/", w.pick(w.aggregates-1, "aggregate"))
	topic := fmt.Sprint("topic-", w.pick(1, "topic"))
	switch w.pick(7, "action") {
	case 7:
		if len(w.events) == 0 {
			return
		}
		if e := w.events[w.pick(len(w.events)-1, "event")]; w.committed[e.tx] && !w.away(e.position) {
			w.requests[e.position] = true
		}
	case 6:
		w.partitions[topic]++
	case 0:
		w.pauses.Topics[topic] = !w.pauses.Topics[topic]
		if !w.pauses.Topics[topic] {
			delete(w.pauses.Topics, topic)
		}
	case 1:
		a := Aggregate{"a", key}
		w.pauses.Aggregates[a] = !w.pauses.Aggregates[a]
		if !w.pauses.Aggregates[a] {
			delete(w.pauses.Aggregates, a)
		}
	case 2:
		w.missing[topic] = w.faults && !w.missing[topic]
		return
	default:
		rows := w.sortedRows()
		if len(rows) == 0 {
			return
		}
		r := rows[w.pick(len(rows)-1, "row")]
		r.revision++
		switch action := w.pick(3, "change"); {
		case action == 3 && r.State != StateDiscarded:
			r.override = fmt.Sprint("topic-", w.pick(2, "override"))
			if r.override == r.Topic {
				r.override = ""
			}
			w.at[r.Position].excused = true
		case action == 0 && r.State != StateBlocked && r.State != StateDiscarded:
			r.State, r.due, r.Attempts = StateRetrying, w.now, 0
			w.moved("retry")
		case action == 1 && r.Blocks && r.State != StateBlocked:
			r.State, r.Blocks, r.due = StateQuarantined, false, time.Time{}
			w.at[r.Position].excused = true
			w.moved("pass")
		case action == 2:
			r.State, r.Blocks, r.due = StateDiscarded, false, time.Time{}
			w.at[r.Position].excused = true
			w.moved("discard")
		}
	}
	w.control++
}

// send hands a batch to the broker, which decides at once; its answer comes later.
func (w *world) send(*rapid.T) {
	b := w.e.NextBatch(w.now)
	if b == nil {
		return
	}
	w.inFlight = append(w.inFlight, b)
	if b.Suspect && w.suspect(b) {
		return
	}
	for _, i := range b.Items {
		if b.Partitions < w.readUnder[i] {
			w.Fatalf("event %d is sent for %d partitions after %d were confirmed", i.Position, b.Partitions, w.readUnder[i])
		}
		lane := b.Topic + i.orderKey().Key
		err := w.broker(b.Topic)
		if w.faults && w.at[i.Position].stubborn {
			err = errUnexplained
		}
		if w.dropped[i.Position] && i.Destination() == i.Topic && i.Shard.ClaimVersion == w.version[i.Event.Shard] {
			w.Fatalf("event %d is sent by the owner after it was discarded", i.Position)
		}
		switch {
		case w.shut[b.Topic] >= b.Generation:
			err = event.ErrNotAttempted
		case w.faults && w.at[i.Position].broken: // before it is sent, and nothing after it is
			err = event.Permanent(errDecode)
			w.shut[b.Topic] = b.Generation
		case w.shut[lane] >= b.Generation:
			err = event.ErrNotAttempted
		case err != nil:
			w.shut[lane] = b.Generation
		default:
			w.arrived(i)
		}
		if event.IsPermanent(err) && w.e.config.Skip[i.Topic] {
			w.at[i.Position].excused = true
		}
		w.verdicts[b] = append(w.verdicts[b], err)
	}
	w.moved("publish")
}

// suspect is suspect.sql, followed by the relay's death or by suspect_clear.sql.
func (w *world) suspect(b *Batch) (died bool) {
	i := b.Items[0]
	if len(w.inFlight) > 1 || b.Len() > 1 {
		w.Fatalf("event %d is suspected, but is not alone in flight", i.Position)
	}
	n := i.Event.Shard
	if i.Shard.ClaimVersion != w.version[n] {
		return false
	}
	if !w.faults || w.pick(2, "dies") == 0 {
		delete(w.suspects, n)
		return false
	}
	record := guard{suspect: i.Position, tries: 1}
	if w.suspects[n].suspect == i.Position {
		record.tries += w.suspects[n].tries
	}
	w.suspects[n] = record
	w.restart(nil)
	return true
}

var errUnexplained = transport.Unexplained(errors.New("no"))

func (w *world) broker(topic string) error {
	if !w.faults {
		return nil
	}
	if w.missing[topic] {
		return event.ErrTopicUnavailable
	}
	switch w.pick(w.rate, "broker") {
	case 0:
		if w.pick(1, "explained") == 0 {
			return errUnexplained
		}
		return errors.New("not now")
	case 1:
		return event.Permanent(errors.New("never"))
	}
	return nil
}

func (w *world) arrived(i *Item) {
	if w.wire[i.Position] {
		if w.exact {
			w.Fatalf("event %d was sent twice without a fault", i.Position)
		}
		return
	}
	w.wire[i.Position] = true
	if w.at[i.Position].excused {
		return
	}
	for _, e := range w.events {
		if e.position < i.Position && e.key == i.orderKey().Key && w.committed[e.tx] && !w.wire[e.position] && !e.excused {
			w.Fatalf("event %d of %s was sent before event %d", i.Position, e.key, e.position)
		}
	}
}

// answer ends a random batch in flight.
func (w *world) answer(*rapid.T) {
	if len(w.inFlight) == 0 {
		return
	}
	n := w.some(len(w.inFlight), "batch") - 1
	b := w.inFlight[n]
	w.inFlight = slices.Delete(w.inFlight, n, n+1)
	for i, err := range w.verdicts[b] {
		b.Report(i, event.Receipt{}, err)
	}
	_ = w.e.BatchEnded(b, w.now)
}

// settle writes receipts. The write can succeed, fail, or succeed with a lost answer.
func (w *world) settle(*rapid.T) {
	if w.slot != nil && len(w.e.Acked) > 0 && w.e.Acked[0].Parked != nil {
		return
	}
	items := w.e.PlanSettle(w.some(5, "receipts"))
	outcome := 0
	if w.faults {
		outcome = w.pick(4, "outcome")
	}
	mine := map[int16]bool{}
	for _, i := range items {
		n := i.Event.Shard
		mine[n] = i.Shard.ClaimVersion == w.version[n]
		if mine[n] && outcome != 1 {
			w.receipts[i.Position] = true
			if i.Parked != nil {
				delete(w.rows, i.Position)
			}
		}
	}
	w.moved("receipt")
	if outcome == 1 || outcome == 2 {
		w.e.Unsettle(items)
		return
	}
	w.e.Settled(items, mine)
}

// store writes lanes and frontiers. The engine hears of it in the next call.
func (w *world) store(*rapid.T) {
	if w.storing != nil {
		w.storing()
		w.storing = nil
		return
	}
	p, _ := w.e.BeginStore(w.now)
	for _, l := range p.Save {
		if l.ClaimVersion == w.version[l.Shard] {
			w.lanes[l.Shard][l.Topic] = l
		}
	}
	for _, l := range p.Drop {
		if l.ClaimVersion == w.version[l.Shard] {
			delete(w.lanes[l.Shard], l.Topic)
		}
	}
	answered := !w.faults || w.pick(4, "storing fails") > 0
	for _, f := range p.Frontiers {
		if answered && f.ClaimVersion == w.version[f.Shard] {
			if w.stored[f.Shard] = f.Frontier; f.Well {
				delete(w.takeovers, f.Shard)
				delete(w.suspects, f.Shard)
			}
		}
	}
	w.storing = func() { w.e.EndStore(p, answered, answered) }
}

// keep stores the frontier of a shard, if it is this relay's.
func (w *world) keep(s *Shard) {
	if s.ClaimVersion == w.version[s.Token.Shard] {
		w.stored[s.Token.Shard] = s.storable()
	}
}

func testWorld(t *testing.T, faults bool) {
	seen := readTransitions(t)
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(t, faults, seen)
		actions := map[string]func(*rapid.T){
			"write": w.write, "write more": w.write, "end": w.end, "end another": w.end, "read": w.read, "take": w.take, "send": w.send, "answer": w.answer,
			"settle": w.settle, "store": w.store, "wait": w.wait, "hand over": w.handOver, "release": w.release, "claim": w.claim, "": w.check,
			"rows": w.rowsDo, "more rows": w.rowsDo, "operate": w.operate, "try": func(*rapid.T) { w.e.TryHeld(w.now) },
			"stall": w.stall,
		}
		if faults {
			actions["takeover"] = w.takeover
			actions["overtake"] = w.overtake
			actions["restart"] = w.restart
		}
		for range 4 { // some histories take many steps
			t.Repeat(actions)
		}
		w.finish()
	})
}

func TestEngineSendsEveryEventOnceAndInOrderWithoutFaults(t *testing.T) { testWorld(t, false) }

func TestEngineLosesAndReordersNothingUnderFaults(t *testing.T) { testWorld(t, true) }

// testBacklog starts with events in the database and prefers steps that make progress. testWorld picks all steps equally often. So
// testBacklog finds the bugs that need many events at once, such as several pages of followers.
func testBacklog(t *testing.T, faults bool) transitions {
	seen := readTransitions(t)
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(t, faults, seen)
		w.rng = rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 1))
		fill := func(*rapid.T) {
			for range 3 + w.pick(9, "events") {
				w.write(nil)
			}
			for len(w.open) > 0 && w.pick(2, "left") > 0 {
				w.end(nil)
			}
		}
		readAll := func(*rapid.T) {
			w.read(nil)
			w.take(nil)
		}
		var actions []func(*rapid.T)
		often := func(times int, some ...func(*rapid.T)) { actions = append(actions, slices.Repeat(some, times)...) }
		often(14, readAll, w.send, w.answer, w.rowsDo)
		often(10, w.settle)
		often(4, w.read, w.take, w.handOver)
		often(2, w.wait, w.store, w.claim, w.end)
		often(1, w.operate, w.stall, w.release, fill, func(*rapid.T) { w.e.TryHeld(w.now) })
		if faults {
			often(1, w.takeover, w.overtake)
			often(w.pick(3, "restarts")/3, w.restart)
		}
		fill(nil)
		for range rapid.SampledFrom([]int{40, 120, 300}).Draw(t, "steps") {
			actions[w.pick(len(actions)-1, "action")](nil)
			w.check(nil)
		}
		w.finish()
	})
	return seen
}

func TestEngineWithABacklogSendsEveryEventOnceAndInOrderWithoutFaults(t *testing.T) {
	testBacklog(t, false)
}

func TestEngineWithABacklogLosesAndReordersNothingUnderFaults(t *testing.T) {
	testBacklog(t, true).complete(t)
}
