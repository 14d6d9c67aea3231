package inbox

// This file claims due events, and turns their rows into messages.
//
// A claim reads the index inbox_due_idx in the order of due_at. Each finished event leaves dead entries at the start of that index,
// and vacuum cannot remove them while an old snapshot exists. To skip them, a claim begins at the subscription's floor: the due_at
// before which the subscription knows of no event. Each claim raises the floor.
//
// A transaction can still commit an event that is due before the floor. So the floor is lowered again when one of the
// subscription's own turns or slices ends, and when a poll finds an earlier event.

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/lib/pq"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/claim"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/process/logkeys"
	"github.com/millrace-go/millrace/internal/transport"
)

//go:embed sql/claim.sql
var claimSQL string

// errRaw is the Delivery.Undecodable of an event whose row has only the raw record.
var errRaw = errors.New("only the record's raw bytes are stored, because it could not be decoded: correct the payload")

// noFloor lets a claim begin at the start of the index.
var noFloor = time.Unix(0, 0).UTC()

// claimed is an event that this subscription has claimed.
type claimed struct {
	id     string
	claim  int64 // the number of the claim, which every change of the row must name
	msg    *message.Message
	logged logkeys.Event // names the event in the log; emit sets it before a handler can change the metadata
	mark   *replayMark   // links the worker with the event's transaction, which finds it in the context of msg
}

// fill claims a due event for each free worker, and starts the workers' turns. If the consumer takes slices, fill offers those
// first, and then claims only the events that must come alone.
//
// ctx ends at a shutdown. handling is the context of the messages, which outlives ctx, and cutOff cancels handling.
func (s *parkedSubscription) fill(ctx, handling context.Context, cutOff func()) {
	if !s.mayClaim(ctx) { // the events are reserved for another process, which reads the topic
		return
	}
	sliceFloor, sliceErr := s.offerSlices(ctx, handling, cutOff)
	s.borrowWorkers()       // the topic's idle workers can deliver parked events too
	defer s.returnWorkers() // give back those that get no event
	free := s.freeWorkers()
	if free == 0 {
		s.crowded.Store(true)
		// Only a query can tell whether an outage has begun or ended. Without slices, this call has run none.
		if s.takesSlices() {
			s.noteOutage(sliceErr)
		}
		return
	}
	due, err := s.claim(handling, free)
	s.noteOutage(errors.Join(sliceErr, err))
	s.crowded.Store(due.more)
	s.floor = due.floor
	// Both kinds of claim share the floor. claim.sql does not see the events that are left for slices, and may have passed them.
	if s.takesSlices() {
		s.lowerFloor(sliceFloor)
	}
	s.startTurns(ctx, handling, cutOff, due)
	caughtUp := s.activeTurns == 0
	if caughtUp {
		// If this process has only stood in for the one that reads the topic, that reader now gets its chance again.
		s.permit.StandIn(false)
	}
}

// takesSlices reports whether the consumer's handler takes several events in one call.
func (s *parkedSubscription) takesSlices() bool { return s.taker != nil }

// freeWorkers returns how many more turns may start now.
func (s *parkedSubscription) freeWorkers() int {
	if s.permit.State().Applies {
		// The topic's permit lets only one event run at a time. Further ones would wait for it inside the user's router, and use up the
		// time of its Timeout middleware.
		return 1 - s.activeTurns
	}
	return s.config.Parallelism + s.borrowed - s.activeTurns
}

// startTurns starts a worker for each claimed event. The worker delivers that event, and perhaps the next ones of its key. It sends
// its last answer to the subscription's loop.
func (s *parkedSubscription) startTurns(ctx, handling context.Context, cutOff func(), due claims) {
	for _, first := range due.events {
		s.activeTurns++
		s.working.add(first.id) // later claims leave the event out, even if its claim expires
		go func() {
			a := s.runTurn(ctx, handling, cutOff, first, due.at)
			a.since = due.at // the loop lowers the floor to this time, to find the events that the turn has made due
			s.answers <- a
		}()
	}
}

func (s *parkedSubscription) lowerFloor(to time.Time) {
	if to.Before(s.floor) {
		s.floor = to
	}
}

// claims is the result of claim.sql. Its times are those of the database.
type claims struct {
	events []claimed
	at     time.Time // when the claim began
	floor  time.Time // the floor for the next claim
	more   bool      // the claim has reached its limit of events or bytes, so further events may be due
}

// claim claims up to n events, whose messages get the context handling. If some rows cannot be read, it returns the other events
// together with the error.
//
// The query runs under s.statements, which outlives a shutdown. A cancelled query could leave claims that no process knows of.
func (s *parkedSubscription) claim(handling context.Context, n int) (claims, error) {
	ctx, cancel := context.WithTimeout(s.statements, postgres.SettleTimeout)
	defer cancel()
	leaveForSlices := s.takesSlices() // the statement then skips the events that a slice can take
	statement, arguments, err := s.completeClaim(ctx, claimSQL,
		s.config.Consumer, s.topic, n, s.config.BatchBytes, s.config.ClaimTime.Milliseconds(), leaveForSlices, s.floor)
	if err != nil {
		return claims{floor: s.floor}, fmt.Errorf("inbox: claim: %w", err)
	}
	var due claims
	var rows []claimedRow
	err = s.store.inClaimTx(ctx, func(tx *sql.Tx, now time.Time) (err error) {
		due.at = now
		// Each row overwrites due.floor with its own due_at, and sets due.more. The values of the last row remain.
		columns := func(r *claimedRow) []any { return append(r.columns(), &due.floor, &due.more, &r.fingerprint) }
		rows, err = postgres.Collect(ctx, tx, columns, statement, arguments...)
		return err
	})
	if err != nil {
		return claims{floor: s.floor}, fmt.Errorf("inbox: claim: %w", err)
	}
	// If the claim has reached a limit, the floor is the due_at of its last event. Otherwise no event that was due at its start is
	// left.
	if !due.more {
		due.floor = due.at
	}
	var errs []error
	for i := range rows {
		e, err := s.messageOf(handling, &rows[i])
		if err != nil {
			errs = append(errs, fmt.Errorf("inbox: claim: %w", err))
			continue
		}
		due.events = append(due.events, e)
	}
	return due, errors.Join(errs...)
}

// completeClaim fills in what claim.sql and slice_claim.sql share, and returns the statement with all its arguments. The caller
// gives $1 to $7. completeClaim adds this process's id, the events that it is working on, and its routes.
//
// The id and the routes are known only if the process has declared itself in inbox_process. Otherwise it claims events of every
// type, and no other process can end its claims early when it dies.
func (s *parkedSubscription) completeClaim(ctx context.Context, statement string, arguments ...any) (_ string, _ []any, err error) {
	var own roster.Entry
	var declared bool
	if s.process != nil {
		own, declared, err = s.process.Declared(ctx, s.config.Consumer, s.topic)
		if err != nil {
			return "", nil, err
		}
	}
	var process sql.NullString
	var routes []any
	// condition limits the claim to the events that this process can handle, and routes has its parameters.
	condition := "true"
	if declared {
		process = sql.NullString{String: s.process.ID(), Valid: true}
		// Send a heartbeat if the last one is old. Otherwise other processes would take the new claims for orphans, and end them.
		if err = s.process.Refresh(ctx, roster.Silence); err != nil {
			return "", nil, err
		}
		if condition, routes, err = routedHere(own); err != nil {
			return "", nil, err
		}
	}
	statement = strings.Replace(statement, "{{attempted}}", attemptedSQL, 1)
	statement = strings.ReplaceAll(statement, "{{routed_here}}", condition)
	return s.store.SQL(statement), slices.Concat(arguments, []any{process, pq.Array(s.working.list())}, routes), nil
}

// claimedRow has the columns that claim.sql, slice_claim.sql and take.sql return for a claimed event.
type claimedRow struct {
	Replayed

	partition             sql.NullInt32
	offset                sql.NullInt64
	recordTime            sql.NullTime
	key, payload, headers []byte

	keyless     bool // the key is null, and not just empty
	tombstone   bool // the payload is null, and not just empty
	undecodable bool // the row has only the record's raw bytes
	attempted   bool // a handler has had the event before

	fingerprint string // of its last error; only claim.sql returns it
}

// columns returns the destinations for Scan, in the order of those statements.
func (r *claimedRow) columns() []any {
	return []any{&r.EventID, &r.Claim, &r.Rounds, &r.Deaths, &r.Attempts, &r.partition, &r.offset, &r.recordTime,
		&r.key, &r.keyless, &r.payload, &r.tombstone, &r.headers, &r.undecodable, &r.attempted}
}

// messageOf builds the message for a claimed row. Its context derives from ctx. It tells the consumer's core about the claim, about
// the event's earlier failures, and where the event originally came from.
func (s *parkedSubscription) messageOf(ctx context.Context, r *claimedRow) (claimed, error) {
	metadata, again, err := decodeStoredHeaders(r.headers) // again: the event took effect before, and was refilled for another run
	if err != nil {
		return claimed{}, fmt.Errorf("event %q: %w", r.EventID, err)
	}
	mark := &replayMark{Replayed: r.Replayed, claimLength: s.config.ClaimTime}
	mark.renewed.Store(new(time.Now())) // the age of the claim counts from here
	mark.Consumer, mark.Again = s.config.Consumer, again
	ctx = context.WithValue(ctx, replayedKey{}, mark)
	// The core calls this function to keep the claim while the event waits there, for example for a permit.
	ctx = claim.WithKeeper(ctx, func(ctx context.Context) func() {
		const noBudget = 0 // no effect begins yet, so the claim needs no time in reserve
		return s.store.keepClaim(ctx, &Event{Consumer: mark.Consumer, ID: mark.EventID, Claim: mark.Claim}, noBudget)
	})
	// If the event succeeds, the core can wake the events that were parked with the same error.
	ctx = claim.WithFailure(ctx, s.failureOf(r.fingerprint))
	if r.attempted || again { // an event that a handler has had must not become a skip, even if its route is gone
		ctx = roster.WithAttempted(ctx)
	}
	located := r.partition.Valid && r.offset.Valid // false on a broker without offsets
	if located || r.recordTime.Valid {
		key := Present(r.key, r.keyless) // nil only if the column is null
		d := event.Delivery{Topic: s.topic, Partition: r.partition.Int32, Offset: r.offset.Int64, Key: key, Timestamp: r.recordTime.Time}
		if !located {
			d.Partition, d.Offset = transport.Nowhere, transport.Nowhere
		}
		if r.undecodable {
			d.Undecodable = errRaw
		}
		ctx = transport.WithDelivery(ctx, d)
	}
	uuid := header.UUID(metadata, r.EventID)
	payload := Present(r.payload, r.tombstone) // nil only for a tombstone
	msg := message.NewMessageWithContext(ctx, uuid, payload)
	msg.Metadata = metadata
	return claimed{id: r.EventID, claim: r.Claim, msg: msg, mark: mark}, nil
}
