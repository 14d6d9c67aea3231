package delivery

// This file records the events whose type has no route. Such an event gets its transaction and passes the middleware, so duplicates,
// blocked keys, batches and claims need no second set of rules. Where its handler would run, one of three things happens:
//   - Usually, its inbox row records it as skipped.
//   - If another live process of the consumer has a route, as in a rolling deploy, the transaction rolls back, and the event is parked for
//     that process (elsewhere.go).
//   - If a handler has attempted the event before, it becomes a dead letter, because a skip would delete its payload and its errors. The
//     record of a call proves such an attempt too, even if the event has no inbox row yet.
//
// Two shortcuts make the usual case cheaper:
//   - Skips that no middleware must see need no transaction, and share one INSERT (join), or the transaction of the next
//     handled event (carried_skips.go).
//   - A skip in a transaction would cost an INSERT of the inbox row, and an UPDATE that marks it. To save the UPDATE, the skip is presumed:
//     the row is inserted as a skip at once. If middleware then drops the event or leads it to a handler, unrouted.go corrects the row.

import (
	"context"
	"database/sql"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/delivery/gather"
	"github.com/millrace-go/millrace/internal/delivery/route"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/process/guard"
)

// gatherTime is how long a skip waits for others. It counts from the fetch of the record. Otherwise, behind router middleware that passes
// one message at a time, each skip would wait for the whole time.
const gatherTime = 100 * time.Millisecond

// lingerTime is how long a group of overdue skips stays open. The records behind them need that time to arrive.
const lingerTime = 5 * time.Millisecond

type (
	gatherer = gather.Gatherer[roster.Arrival]
	gathered = gather.Member[roster.Arrival]
)

// skips records the skips of a consumer's topic. It is safe for concurrent use.
type skips struct {
	*typeLog

	routes route.Table
	topic  string

	// declare sets these. Without them, no skip is recorded.
	consumer string
	process  *roster.Process // knows the routes of the consumer's other processes
	gatherer *gatherer       // combines the rows of skips into one INSERT

	// CarriedSkips.insert sets these.
	carryPaused atomic.Pointer[time.Time] // when it has last left a skip out
	strictLevel atomic.Bool               // the handlers' transactions are above read committed, and can carry no skips
}

func newSkips(routes route.Table, topic string, logger watermill.LoggerAdapter) *skips {
	return &skips{routes: routes, topic: topic, typeLog: newTypeLog(routes, logger)}
}

func (s *skips) declare(consumer string, process *roster.Process) {
	s.consumer, s.process, s.gatherer = consumer, process, gather.New(s.insertSkips, lingerTime)
}

// record notes in tx that events are skipped. It returns routedElsewhere or routeRemoved if an event must not be skipped. A process that
// could not declare its routes in the database records nothing. ownSteps name the calls that middleware has made in this attempt. They do
// not count as a handler's attempt.
func (s *skips) record(ctx context.Context, tx *sql.Tx, ownSteps []string, events ...roster.Unrouted) error {
	if len(events) == 0 {
		return nil
	}
	own, declared, err := s.process.Declared(ctx, s.consumer, s.topic) // own is this process's subscription to the topic
	var notSkipped []roster.Unrouted
	if declared {
		notSkipped, err = s.process.Skip(ctx, tx, own, events, ownSteps)
	}
	switch {
	case err != nil:
		return failure.Infrastructure("record a skip", err)
	case len(notSkipped) == 1 && notSkipped[0].Attempted:
		return routeRemoved(notSkipped[0].Type)
	case len(notSkipped) > 0: // only a slice can have several, and it then leaves each of them to the Consumer
		return routedElsewhere(notSkipped)
	}
	for _, e := range events {
		if e.Attempted { // the caller knows of an attempt that the database has not shown
			return routeRemoved(e.Type)
		}
		s.noteSkipped(e.Type)
	}
	return nil
}

// routeRemoved is the error of an event that a handler has attempted, and that has no route now.
func routeRemoved(eventType string) error {
	return event.Permanent(fmt.Errorf("handlers: the consumer no longer has a route for type %q: deploy one and replay the event, or discard it", eventType))
}

// wasAttempted reports whether a handler had the event before this delivery.
func (d *Delivery) wasAttempted() bool {
	return d.event.Returned.Own || d.event.Replayed && inbox.ClaimOf(d.Context()).Attempted // this consumer's dead letter, or a row with attempts
}

// insertableType returns the event's type, and whether the event has no route and its inbox row can be inserted as a skip.
func (s *skips) insertableType(d *Delivery) (eventType string, ok bool) {
	if d.event.Replayed || d.event.Returned.RecordID != "" { // a handler may have attempted it
		return "", false
	}
	if d.isPoison() { // its row must name the original's topic too: see notePoisonCopy
		return "", false
	}
	_ = guard.Catch("TypeOf", func() { // a marshaler that panics does so again in the attempt
		found, name, err := s.routes.Lookup(d.Message)
		eventType = name
		ok = found == nil && err == nil
	})
	return eventType, ok && s.process.InsertsSkip(s.consumer, s.topic, roster.Unrouted{EventID: d.event.ID, Type: eventType})
}

// join adds a skip to the next shared statement. before is the previous skip of its key, or nil. join returns nil if the event needs its own
// transaction.
func (s *skips) join(d *Delivery, eventType string, before *gathered, fetched time.Time) *gathered {
	row := roster.Arrival{EventID: d.event.ID, Type: eventType, Delivery: d.event.Delivery, Payload: d.event.Payload, OtherID: d.OtherRowID}
	return s.gatherer.Join(d.Context(), row.EventID, row, before, fetched.Add(gatherTime))
}

func (s *skips) insertSkips(ctx context.Context, events []roster.Arrival) []string {
	written, err := s.process.InsertSkips(ctx, s.consumer, s.topic, events)
	if err != nil { // if the cause lasts, each event's own transaction meets and reports it
		s.logger.Debug("Skips could not share a statement", watermill.LogFields{"events": len(events), "error": err.Error()})
	}
	return written
}

// presume returns nil unless the inbox may insert the event's row as a skip at once. s may be nil.
func (s *skips) presume(d *Delivery) *roster.Presumed {
	if s == nil {
		return nil
	}
	if eventType, ok := s.insertableType(d); ok && s.hasSkipped(eventType) {
		return s.process.Presume(s.consumer, d.event.ID, eventType)
	}
	return nil
}
