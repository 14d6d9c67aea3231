package crash

import (
	"errors"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
)

var errInjected = errors.New("injected by the lab")

// trigger makes a worker's fault happen, once.
type trigger struct {
	fault  *fault
	report func(word)

	mu    sync.Mutex
	seen  int
	armed bool // for afterStatement: the fault happens at the next statement

	continued chan os.Signal
}

// due counts a visit to a seam and returns the action to inject, or "". It tells the parent before it returns an action.
func (t *trigger) due(s seam, kind statement) Action {
	if !t.counts(s, kind) {
		return ""
	}
	return t.now()
}

// counts records a visit to a seam and reports whether the fault is due.
func (t *trigger) counts(s seam, kind statement) bool {
	if t.fault == nil || t.fault.Seam != s || t.fault.Kind != kind && t.fault.Kind != anyStatement {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.seen++
	return t.seen == t.fault.Nth
}

// now tells the parent that the crash point is reached and returns the action.
func (t *trigger) now() Action {
	if t.fault.Action == Stop {
		t.continued = make(chan os.Signal, 1)
		signal.Notify(t.continued, syscall.SIGCONT)
	}
	t.report(word{Reached: true})
	return t.fault.Action
}

// arm schedules the fault for the next statement.
func (t *trigger) arm() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.armed = true
}

func (t *trigger) disarm() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	was := t.armed
	t.armed = false
	return was
}

// act performs Kill, Stop and Panic, which work at every seam. The caller performs the other actions.
func (t *trigger) act(action Action) {
	switch action {
	case Kill:
		die()
	case Stop: // The parent sends SIGSTOP and SIGCONT.
		<-t.continued
		signal.Stop(t.continued)
	case Panic:
		panic(errInjected)
	}
}

// die sends SIGKILL to this process.
func die() {
	_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
	select {} // until it reaches every thread
}

// seam is a place where a fault can be injected without changing the product's code.
type seam string

const (
	beforeStatement seam = "before statement" // nothing was sent
	onAnswer        seam = "on answer"        // the server has done it, and nobody knows yet
	afterStatement  seam = "after statement"  // the answer was given; before the next statement
	beforeSending   seam = "before sending"   // events are read, the broker has not seen them
	partlySent      seam = "partly sent"      // Nth events are acknowledged, the others not handed over
	onProduced      seam = "on produced"      // the broker's answer has reached the machine
	onAcknowledged  seam = "on acknowledged"  // the client knows, the relay does not
	inTransaction   seam = "in transaction"   // everything written, nothing committed
	afterCommit     seam = "after commit"     // the effect is committed, the offset is not
)

// fault describes the one fault of a worker.
type fault struct {
	Seam   seam
	Kind   statement // of the statement, where the seam is one
	Nth    int       // which time, from 1
	Action Action
}

// statement is a kind of SQL statement that crash points refer to. A commit is named after its transaction's first statement.
type statement string

const (
	beginStatement      statement = "begin"
	insertStatement     statement = "insert"  // events into the outbox
	claimStatement      statement = "claim"   // of shards
	readStatement       statement = "read"    // of the outbox
	receiptStatement    statement = "receipt" // of sent events
	parkStatement       statement = "park"    // of a refused event
	markStatement       statement = "mark"    // of a delivered event, in the inbox
	takeStatement       statement = "take"    // of a parked event, in the inbox
	asideStatement      statement = "aside"   // a failed event is parked in the inbox
	deadLetterStatement statement = "bury"    // a failed event is dead-lettered
	leaseStatement      statement = "lease"   // of a call
	outcomeStatement    statement = "outcome" // of a call
	appendStatement     statement = "append"  // to the log
	fetchStatement      statement = "fetch"   // from the log
	cursorStatement     statement = "cursor"  // is taken
	saveStatement       statement = "save"    // of a cursor
	replayStatement     statement = "replay"
	purgeStatement      statement = "purge"
	cleanStatement      statement = "clean" // of the outbox
	placeStatement      statement = "place" // stores the progress of a reconciliation
	anyStatement        statement = "any"
)

const commitOf = "commit of "

func (s statement) commit() statement { return commitOf + s }

func (s statement) isCommit() bool { return strings.HasPrefix(string(s), commitOf) }

// marks identifies each statement by text that only it contains. If a statement loses that text, its crash point is not reached
// and the case fails.
var marks = []struct {
	kind  statement
	parts []string
}{
	{claimStatement, []string{"claim_version = s.claim_version + 1"}},
	{readStatement, []string{"late_key as materialized"}},
	{receiptStatement, []string{".outbox_receipt_batch (shard, bucket"}},
	{parkStatement, []string{".outbox_parked (shard, position, event_id, topic", "u.delay"}},
	{insertStatement, []string{".outbox (event_id, topic, kind"}},
	{insertStatement, []string{".outbox (topic, event_id, event_type"}},
	{asideStatement, []string{"place as materialized", "nullif($9::text, '')", "parked as ("}},
	{deadLetterStatement, []string{"'dead', $5::integer, 1"}},
	{leaseStatement, []string{".take_call($3"}},
	{outcomeStatement, []string{".external_effect e", "when event.erased"}},
	{appendStatement, []string{".append_log($1"}},
	{fetchStatement, []string{".read_log($1"}},
	{cursorStatement, []string{".inbox_cursor as c (consumer"}},
	{saveStatement, []string{".inbox_cursor c set next"}},
	{replayStatement, []string{"'inbox.replay'"}},
	{cleanStatement, []string{"unparked as (", "shrunk as ("}},
	{purgeStatement, []string{"chosen as materialized", ".inbox where ctid = any(array(table chosen))"}},
	{placeStatement, []string{".ledger_part (run_id, pass, name, place"}},
	{takeStatement, []string{"set state = 'done', due_at = null"}},
	{markStatement, []string{".mark_event($1"}},
	{markStatement, []string{"insert into", ".inbox\n", "'done', "}},
}

func statementOf(query string) statement {
	for _, m := range marks {
		found := true
		for _, part := range m.parts {
			found = found && strings.Contains(query, part)
		}
		if found {
			return m.kind
		}
	}
	return ""
}
