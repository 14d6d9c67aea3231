package crash

import (
	"context"
	"database/sql"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/millrace-go/millrace/kafka"
)

// Case is one run: a named case, or a crash point with an action, a number of relays and a batch size.
type Case struct {
	Name   string
	Action Action
	Relays int
	Batch  int

	role role // that crashes at a crash point
	nth  int  // tells equal cases apart
	play func(ctx context.Context, s *stage, r *rand.Rand, result *Result) error
}

// Names returns the valid case names, except "all". The common prefix of a point's steps selects all those steps.
func Names() []string {
	var names []string
	for _, n := range named() {
		names = append(names, n.Name)
	}
	for _, p := range Points() {
		if group, _, steps := strings.Cut(p.Name, "-"); steps && !slices.Contains(names, group) {
			names = append(names, group)
		}
		names = append(names, p.Name)
	}
	return append(names, BoundariesCase)
}

// All returns the named cases and one case for each crash point. The seed chooses action, relays and batch size.
func All(seed uint64) []Case {
	all := named()
	for n, p := range Points() {
		all = append(all, p.chosen(seed, n))
	}
	return all
}

// Matrix returns the named cases and every combination of crash point, action, relays and batch size.
func Matrix() []Case {
	all := named()
	for _, p := range Points() {
		all = append(all, p.product()...)
	}
	return all
}

// Of returns the cases for a name, or nil for an unknown name. With matrix, it returns every combination.
func Of(name string, matrix bool, seed uint64) []Case {
	var some []Case
	for _, n := range named() {
		if n.Name == name {
			some = append(some, n)
		}
	}
	for n, p := range Points() {
		switch {
		case p.Name != name && !strings.HasPrefix(p.Name, name+"-"):
		case matrix:
			some = append(some, p.product()...)
		default:
			some = append(some, p.chosen(seed, n))
		}
	}
	return some
}

// chosen returns one combination. Consecutive seeds choose consecutive actions.
func (p Point) chosen(seed uint64, n int) Case {
	turn := int(seed%1_000_000) + n
	combination := turn + turn/4
	return p.with(p.actions[turn%len(p.actions)], []int{1, 3}[combination%2], []int{1, 50}[combination/2%2])
}

func (p Point) product() []Case {
	var all []Case
	for _, action := range p.actions {
		for _, relays := range []int{1, 3} {
			for _, batch := range []int{1, 50} {
				all = append(all, p.with(action, relays, batch))
			}
		}
	}
	return all
}

func (p Point) with(action Action, relays, batch int) Case {
	c := cell{p, action, relays, batch}
	return Case{Name: p.Name, Action: action, Relays: relays, Batch: batch, role: p.role, play: c.play}
}

// source returns the case's own random numbers, so that parallel cases do not affect each other.
func (c Case) source(seed uint64) *rand.Rand {
	return rand.New(rand.NewPCG(seed, hash(fmt.Sprint(c.Name, c.Action, c.Relays, c.Batch, c.nth))))
}

// Point is where a process crashes.
type Point struct {
	Name     string
	What     string
	Expected string

	role    role
	actions []Action
	calls   bool   // consumers have a handlers.Call route
	fail    string // how consumers fail
	mend    string // the operator's repair after all other work: "", retry or replay
	nothing bool   // unacknowledged operations must have left no rows at the crash
	where   func(r *rand.Rand, a Action, batch int) fault
}

const (
	migrateCase = "c9-migrate"

	retryMend  = "retry"  // the quarantined event, by a relay that can send it
	replayMend = "replay" // the dead letters
)

// nth returns a random number from 1 to n.
func nth(r *rand.Rand, n int) int { return 1 + r.IntN(n) }

// at puts the fault at a fixed seam, on one of its first n visits.
func at(s seam, kind statement, n int) func(*rand.Rand, Action, int) fault {
	return func(r *rand.Rand, _ Action, _ int) fault { return fault{Seam: s, Kind: kind, Nth: nth(r, n)} }
}

// around puts the fault before or on the answer of a statement, or of its transaction's commit.
func around(kind statement, n int) func(*rand.Rand, Action, int) fault {
	return func(r *rand.Rand, _ Action, _ int) fault {
		places := []fault{
			{Seam: beforeStatement, Kind: kind}, {Seam: onAnswer, Kind: kind},
			{Seam: beforeStatement, Kind: kind.commit()}, {Seam: onAnswer, Kind: kind.commit()},
		}
		f := places[r.IntN(len(places))]
		f.Nth = nth(r, n)
		return f
	}
}

// alone puts the fault before or on the answer of a statement that commits by itself.
func alone(kind statement, n int) func(*rand.Rand, Action, int) fault {
	return func(r *rand.Rand, _ Action, _ int) fault {
		return fault{Seam: []seam{beforeStatement, onAnswer}[r.IntN(2)], Kind: kind, Nth: nth(r, n)}
	}
}

var (
	always  = []Action{Kill, Stop, Reset, Error}
	byPanic = []Action{Kill, Stop, Reset, Error, Panic}
)

// Points returns all crash points, in the order of an event's way, and then those of a call and of the log.
// A case has three events for each key, so a consumer begins at least three transactions with any batch size.
func Points() []Point {
	return append([]Point{
		{Name: "c0", What: "before the business transaction", Expected: "nothing exists, and the operation may be repeated",
			role: writerRole, actions: always, nothing: true, where: at(beforeStatement, beginStatement, 5)},
		{Name: "c1", What: "everything written, nothing committed", Expected: "nothing exists",
			role: writerRole, actions: byPanic, nothing: true, where: inBusiness},
		{Name: "c1u", What: "COMMIT sent, answer lost", Expected: "both or neither; the repeated operation makes no second event",
			role: writerRole, actions: always, where: at(onAnswer, insertStatement.commit(), 5)},
		{Name: "c2", What: "committed, not read", Expected: "delivered later",
			role: relayRole, actions: always, where: at(beforeStatement, readStatement, 1)},
		{Name: "c2c", What: "the claim's answer is lost", Expected: "confirmed by its claim_id, or left to expire",
			role: relayRole, actions: always, where: at(onAnswer, claimStatement, 1)},
		{Name: "c3", What: "read, not published", Expected: "taken over once the lease has run out",
			role: relayRole, actions: byPanic, where: at(beforeSending, "", 1)},
		{Name: "c3b", What: "k of n accepted", Expected: "at most k duplicates on the wire, in order",
			role: relayRole, actions: always, where: func(r *rand.Rand, _ Action, _ int) fault { return fault{Seam: partlySent, Nth: nth(r, 5)} }},
		{Name: "c4", What: "accepted, acknowledgement not read", Expected: "duplicates on the wire, one effect each",
			role: relayRole, actions: []Action{Kill, Stop, Reset}, where: at(onProduced, "", 1)},
		{Name: "c5", What: "acknowledgement lost", Expected: "duplicates on the wire, one effect each",
			role: relayRole, actions: byPanic, where: at(onAcknowledged, "", 3)},
		{Name: "c5m", What: "the receipt's answer is lost", Expected: "sent, or sent again",
			role: relayRole, actions: always, where: at(onAnswer, receiptStatement, 1)},
		{Name: "c6", What: "after the receipt", Expected: "nothing to do",
			role: relayRole, actions: always, where: at(afterStatement, receiptStatement, 1)},
		{Name: "c7a-fetched", What: "fetched, not in the inbox", Expected: "delivered again",
			role: consumerRole, actions: always, where: at(beforeStatement, markStatement, 3)},
		{Name: "c7a-marked", What: "in the inbox, no effect", Expected: "rolled back, delivered again",
			role: consumerRole, actions: always, where: at(onAnswer, markStatement, 3)},
		{Name: "c7a-effect", What: "effect written, nothing committed", Expected: "rolled back, delivered again",
			role: consumerRole, actions: byPanic, where: inHandler},
		{Name: "c7u", What: "the consumer's COMMIT answer is lost", Expected: "the inbox knows the event",
			role: consumerRole, actions: always, where: at(onAnswer, markStatement.commit(), 3)},
		{Name: "c7", What: "committed, offset not", Expected: "the inbox knows the event",
			role: consumerRole, actions: byPanic, where: at(afterCommit, "", 3)},
		{Name: "c8-park", What: "while a failed delivery is parked", Expected: "one disposition, order kept",
			role: consumerRole, actions: always, fail: failOnce, where: around(asideStatement, 1)},
		{Name: "c8-unpark", What: "while a parked delivery is handled", Expected: "one effect, order kept",
			role: consumerRole, actions: always, fail: failOnce, where: around(takeStatement, 1)},
		{Name: "c8-dead", What: "while a delivery is dead-lettered", Expected: "one disposition, no loss",
			role: consumerRole, actions: always, fail: failAlways, where: around(deadLetterStatement, 1)},
		{Name: "c8-replay", What: "while dead letters are replayed", Expected: "one effect",
			role: replayRole, actions: always, fail: failAlways, mend: replayMend, where: alone(replayStatement, 2)},
		{Name: "c9-quarantine", What: "while an event is quarantined", Expected: "one disposition; sent once it can be",
			role: relayRole, actions: always, mend: retryMend, where: alone(parkStatement, 1)},
		{Name: "c9-purge", What: "while the inbox is cleaned up", Expected: "safe to run again, no effect twice",
			role: purgeRole, actions: always, where: alone(purgeStatement, 3)},
		{Name: "c9-clean", What: "while the outbox is cleaned up", Expected: "safe to run again; what is proven is gone, and the ledger balances",
			role: cleanRole, actions: always, where: around(cleanStatement, 3)},
		{Name: "c9-reconcile", What: "while everything is reconciled", Expected: "safe to run again, and it balances",
			role: reconcileRole, actions: always, where: around(placeStatement, 15)},
		{Name: migrateCase, What: "while the schema is migrated", Expected: "safe to run again, and it works then",
			role: migrateRole, actions: []Action{Kill, Reset, Error}, where: alone(anyStatement, 25)},
		{Name: "call-begun", What: "lease taken, call not made", Expected: "called later; one key and one effect each",
			role: consumerRole, actions: always, calls: true, where: at(onAnswer, leaseStatement, 30)},
		{Name: "call-made", What: "call made, outcome not recorded", Expected: "recorded later, or called again with the same key",
			role: consumerRole, actions: always, calls: true, where: at(beforeStatement, outcomeStatement, 30)},
		{Name: "call-recorded", What: "outcome recorded, no effect", Expected: "no second call, one effect",
			role: consumerRole, actions: always, calls: true, where: at(onAnswer, outcomeStatement, 30)},
		{Name: "call-committed", What: "a call's effect committed, offset not", Expected: "no second call, no second effect",
			role: consumerRole, actions: always, calls: true, where: at(afterCommit, "", 30)},
	}, logPoints()...)
}

// inBusiness puts the fault just before the writer's commit. A panic comes from the writer, other faults from the connection.
func inBusiness(r *rand.Rand, a Action, _ int) fault {
	if a == Panic {
		return fault{Seam: inTransaction, Nth: nth(r, 5)}
	}
	return fault{Seam: beforeStatement, Kind: insertStatement.commit(), Nth: nth(r, 5)}
}

// inHandler puts the fault after the handler's writes. A reset comes from the connection, which the handler cannot reach.
func inHandler(r *rand.Rand, a Action, _ int) fault {
	if a == Reset {
		return fault{Seam: beforeStatement, Kind: markStatement.commit(), Nth: nth(r, 3)}
	}
	return fault{Seam: inTransaction, Nth: nth(r, 10)}
}

// Action is what happens at a crash point.
type Action string

// The actions. Some points support only a part of them.
const (
	Kill  Action = "kill"  // SIGKILL
	Stop  Action = "stop"  // SIGSTOP until another has taken over, then SIGCONT
	Reset Action = "reset" // the connection is gone
	Error Action = "error" // the other side refuses
	Panic Action = "panic" // a bug in the program
)

// Actions returns all actions, in the order of the matrix.
func Actions() []Action { return []Action{Kill, Stop, Reset, Error, Panic} }

// DefaultShards is the number of shards with which each of three relays gets enough events to reach its crash points.
const DefaultShards = 8

// Config says what the lab works on.
type Config struct {
	DB          *sql.DB
	DatabaseURL string
	Brokers     kafka.Connection
	OnPostgres  bool // PostgreSQL is the broker, and Brokers is empty
	Seed        uint64
	Shards      int // of each case's outbox; 0 means DefaultShards
	Parallel    int // cases at once

	WorkerLog io.Writer                       // what the workers say
	Done      func(r Result, done, total int) // after each case
}
