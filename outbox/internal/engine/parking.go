package engine

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/millrace-go/millrace/internal/process/backoff"
)

// ParkLimit is the largest number of parked rows in one statement.
const ParkLimit = 1000 // rows of one statement

// parking is the engine's state for parked events. A key's first parked event is its head, and the events behind it are
// followers.
//
// The rows in the database are authoritative. This copy stays correct because only the shard's owner inserts rows and releases
// followers, one statement at a time. An operator's change raises the control version, and then the rows are read again.
type parking struct {
	keys     map[OrderKey]*blockedKey
	releases map[OrderKey]bool // keys whose followers seem free to be sent
	toPark   []ParkedAs
	loaded   map[Place]*Item // events in memory that have a row
	DueAt    time.Time       // when to look for due rows; zero = nothing will be due
	reviveAt time.Time       // when to look for events to revive; zero = there are none
	retries  Room            // memory taken by events that were refused before
	deferred bool            // a search for due rows has skipped topics because of retries
	paused   Pauses
	discards map[Place]*Discard
	Version  int64 // of the control row; 0 = to be read
}

// blockedKey is a key whose events wait in the database.
type blockedKey struct {
	shard     *Shard
	since     uint64 // events with a seq up to this one are not blocked
	head      bool   // a refused event is at its head
	newHead   bool   // the head's row is not written yet
	aggregate Aggregate
	paused    bool  // the aggregate is paused
	elsewhere bool  // the next follower goes to a held topic
	unwritten int   // events on their way into the database
	after     int64 // followers have been read up to this entry
	again     bool  // a follower was put back during the running read, so its result is void
	loading   bool  // followers are being read
	waiting   []*Item
}

// Aggregate identifies an aggregate by its type and id.
type Aggregate struct{ Kind, ID string }

// ParkedAs is a parked row to be written.
type ParkedAs struct {
	*Item
	key      *blockedKey // nil if the event does not keep the order of a key
	State    string
	Blocks   bool
	Attempts int
	Delay    time.Duration
	Failure  failure
	Skipped  bool // its followers pass it, by policy
}

// KeyRow describes a key that has parked events.
type KeyRow struct {
	Shard int16
	OrderKey
	Head      bool  // a refused event is at its head
	After     int64 // entry up to which its followers have been read
	Aggregate Aggregate
}

func newParking() parking {
	return parking{keys: map[OrderKey]*blockedKey{}, releases: map[OrderKey]bool{}, loaded: map[Place]*Item{}, discards: map[Place]*Discard{}}
}

func (e *Engine) adoptKeys(s *Shard, rows []KeyRow) {
	for _, row := range rows {
		k := e.block(s, row.OrderKey, 0)
		k.head, k.aggregate = row.Head, row.Aggregate
		k.paused = e.paused.Aggregates[row.Aggregate]
		e.unblock(row.OrderKey, k)
	}
	e.DueAt = time.Unix(0, 1)
	e.lookToRevive()
}

// block makes a key's events wait if their seq is above since.
func (e *Engine) block(s *Shard, key OrderKey, since uint64) *blockedKey {
	k := e.keys[key]
	if k == nil {
		k = &blockedKey{shard: s, since: since}
		e.keys[OrderKey{strings.Clone(key.Topic), strings.Clone(key.Key)}] = k // the originals would keep the whole row in memory
	}
	return k
}

// isBehind reports whether the event has to wait because its key is blocked.
func (e *Engine) isBehind(i *Item) bool {
	k := e.keys[i.orderKey()]
	if !i.keyed() || k == nil || i.seq <= k.since {
		return false
	}
	// A released follower is ahead of the followers in the database, unless an earlier event has been refused since.
	return i.Parked == nil || i.Parked.State != StateBlocked || k.head
}

// unblock schedules the release of a key's followers, unless something still blocks them.
func (e *Engine) unblock(key OrderKey, k *blockedKey) {
	if !k.head && !k.paused && !k.elsewhere && k.unwritten == 0 && !k.loading {
		e.releases[key] = true
	}
}

// isPaused reports whether the event's aggregate is paused.
func (e *Engine) isPaused(i *Item) bool {
	return len(e.paused.Aggregates) > 0 && i.AggregateType != "" && i.keyed() && e.paused.Aggregates[Aggregate{i.AggregateType, i.AggregateID}]
}

// blocking returns the blocked key an event has to wait in, or nil.
func (e *Engine) blocking(i *Item) *blockedKey {
	if e.isPaused(i) {
		if e.keys[i.orderKey()] == nil {
			q := e.queue(i.Destination())
			if q.inFlight > 0 {
				q.dirty = true // an earlier event may be refused and must be parked first: see parkPaused
				return nil
			}
			if q.hasBefore(i) {
				return nil // an event of another aggregate has the same key and goes first: see unpaused
			}
		}
		k := e.block(i.Shard, i.orderKey(), i.seq-1)
		k.paused, k.aggregate = true, Aggregate{i.AggregateType, i.AggregateID}
		return k
	}
	if !e.isBehind(i) || i.Parked != nil && i.Parked.State == StateRetrying {
		return nil // the head itself may be tried
	}
	return e.keys[i.orderKey()]
}

// wait makes an event wait in a blocked key.
func (e *Engine) wait(k *blockedKey, i *Item) {
	if k.loading && i.Parked == nil {
		k.waiting = append(k.waiting, i)
		return
	}
	e.park(i, ParkedAs{key: k, State: StateBlocked, Blocks: true})
}

// park schedules the write of an event's parked row.
func (e *Engine) park(i *Item, as ParkedAs) {
	if i.Parked != nil && i.Parked.State == StateBlocked && as.State == StateBlocked {
		e.putBack(i) // the row says so already
		return
	}
	as.Item = i
	if i.Parked != nil {
		as.Attempts += i.Parked.Attempts
	}
	if as.key != nil {
		as.key.unwritten++
		delete(e.releases, i.orderKey())
	}
	e.toPark = append(e.toPark, as)
}

// refuse parks an event that the broker has refused. Only a permanent error quarantines it.
func (e *Engine) refuse(i *Item) {
	if errors.Is(i.refused, errCrashes) {
		i.refused = nil
		e.convict(i)
		return
	}
	f, lasting := failureOf(i.refused), isLasting(i.refused)
	i.refused = nil
	attempts := 1
	if i.Parked != nil {
		attempts += i.Parked.Attempts
	}
	as := ParkedAs{State: StateRetrying, Attempts: 1, Failure: f}
	as.Delay = backoff.Jittered(attempts-1, e.config.MinHold, e.config.MaxHold)
	if attempts >= e.config.MaxAttempts && !lasting {
		as.State, as.Delay = StateQuarantined, 0
	}
	e.parkHead(i, as)
}

// convict quarantines an event that has crashed its relays.
func (e *Engine) convict(i *Item) {
	i.Shard.guard.suspect = 0
	e.parkHead(i, ParkedAs{State: StateQuarantined, Attempts: 1, Failure: crashed(i.Shard.guard.tries)})
}

func (e *Engine) parkHead(i *Item, as ParkedAs) {
	switch {
	case !i.keyed():
	case i.Parked != nil && i.Parked.State == StateRetrying:
		as.Blocks = i.Parked.Blocks
	case i.Destination() != i.Topic: // redirected by an operator, so it has no order with its original topic
	default:
		as.Blocks = !e.config.Skip[i.Topic] || as.Failure.Class == ClassUnexplained // the policy is about permanent errors
		as.Skipped = !as.Blocks
	}
	if as.Blocks {
		as.key = e.block(i.Shard, i.orderKey(), i.seq)
		as.key.head, as.key.newHead = true, true
	}
	e.park(i, as)
}

// PlanPark takes the next rows to be written, at most n.
func (e *Engine) PlanPark(n int) []ParkedAs {
	n = min(n, len(e.toPark))
	rows := takeFirst(&e.toPark, n)
	for _, p := range rows {
		p.Shard.inFlight++
	}
	return rows
}

// ParkedRows records that the rows were written in the shards in mine. It forgets the rows' other shards and returns them,
// with the number of rows in shards that the relay still owns.
func (e *Engine) ParkedRows(rows []ParkedAs, mine map[int16]bool, now time.Time) (lost []*Shard, owned int) {
	for _, p := range rows {
		s := p.Shard
		s.inFlight--
		switch {
		case s.gone:
			e.uncount(p.Item)
		case !mine[s.Token.Shard]:
			lost = append(lost, s)
			e.uncount(p.Item)
			e.Lose(s)
		default:
			owned++
			e.forget(p.Item)
			if p.Item.Parked != nil && p.Item.Parked.version != e.Version {
				e.Version = 0 // an operator may have changed the row first, so read it again
			}
			if p.Delay > 0 {
				e.look(now.Add(min(p.Delay, e.config.SweepInterval)))
			}
			if p.Failure.Class == ClassCrash {
				e.lookToRevive()
			}
			if p.key == nil {
				continue
			}
			p.key.unwritten--
			if p.State != StateBlocked {
				p.key.newHead = false
			}
			e.unblock(p.orderKey(), p.key)
		}
	}
	e.passMarks()
	return lost, owned
}

// Unpark schedules rows again after their write has failed.
func (e *Engine) Unpark(rows []ParkedAs) {
	var again []ParkedAs
	for _, p := range rows {
		p.Shard.inFlight--
		if p.Shard.gone || p.Shard.leaving {
			e.uncount(p.Item)
			continue
		}
		again = append(again, p)
	}
	e.toPark = slices.Concat(again, e.toPark)
}

func (e *Engine) discardParking(s *Shard, drop func(*Item) bool) {
	for key, k := range e.keys {
		if k.shard != s {
			continue
		}
		k.waiting = slices.DeleteFunc(k.waiting, drop)
		if k.loading {
			s.inFlight--
		}
		delete(e.keys, key)
		delete(e.releases, key)
	}
	e.toPark = slices.DeleteFunc(e.toPark, func(p ParkedAs) bool { return drop(p.Item) })
	e.endDiscards(func(d *Discard) bool { return d.Owner == s })
}

func (e *Engine) passMarks() {
	for s := range maps.Values(e.Shards) {
		s.passMarks()
	}
}
