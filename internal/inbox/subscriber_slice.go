package inbox

// A consumer whose handler takes slices also gets its parked events in slices. A slice has the due event of each key, and the
// blocked events behind it. A key stays blocked until its last event is done, so no new record of the topic overtakes them.
//
// A slice claims only events whose column claim is 0. So an event that has been claimed once comes back alone, as an ordinary
// message. That is intended for two kinds of events: those that the slice's handler has left to the middleware, and those of a
// process that has died, since one of them may have crashed it.

import (
	"database/sql"
	_ "embed"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/lib/pq"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/logkeys"
	"github.com/millrace-go/millrace/internal/transport"
)

var (
	//go:embed sql/slice_claim.sql
	sliceClaimSQL string
	//go:embed sql/slice_unclaim.sql
	sliceUnclaimSQL string
)

// slicer claims the slices of one subscription, and passes them to their handler.
type slicer struct {
	*setup
	taker   transport.Taker // handles a slice; nil if the consumer takes only single events
	claimer *claimer
	ender   *claimEnder

	open     int           // the number of slices that are being handled
	ends     chan sliceEnd // each open slice sends one value to the subscription's loop, which calls end
	keyDepth int           // the most events of one key in the next slice
}

// isUsed reports whether the consumer's handler takes slices.
func (s *slicer) isUsed() bool { return s.taker != nil }

// sliceEnd is the result of a slice.
type sliceEnd struct {
	records []transport.Record // with their outcomes; nil if the handler has not returned in time at a shutdown
	since   time.Time          // when the slice was claimed, by the database's clock
	parked  []string           // the id of each key's first event; other claims leave these out while the slice is open
}

// start claims slices and starts their handlers, until enough slices are open or no event is due. It does nothing if the consumer
// takes no slices. The claims skip the events that were due before floor, and next is the floor for the next call.
func (s *slicer) start(floor time.Time) (next time.Time, err error) {
	for s.isUsed() && s.open < transport.SlicesAtOnce && !s.life.stopping() {
		records, at, err := s.claim(floor)
		if err != nil {
			return floor, err
		}
		if len(records) == 0 {
			return at, nil // no event that was due before the claim is left for a slice
		}
		s.open++
		var parked []string
		for i, r := range records {
			firstOfKey := i == 0 || r.Queue != records[i-1].Queue
			if firstOfKey {
				parked = append(parked, r.Row.EventID)
				s.claimer.working.add(r.Row.EventID)
			}
		}
		go func() {
			result := s.handle(records)
			s.ends <- sliceEnd{records: result, since: at, parked: parked}
		}()
	}
	return floor, nil
}

// claim claims the events of one slice. The events of a key are adjacent, and have the same Record.Queue. at is the database's
// time. If one row cannot be read, claim returns no record at all, because the later events of that key would overtake it.
func (s *slicer) claim(floor time.Time) (records []transport.Record, at time.Time, err error) {
	ctx, cancel := s.life.forStatement()
	defer cancel()
	mostFollowers := s.keyDepth - 1
	statement, arguments, err := s.claimer.completeClaim(ctx, sliceClaimSQL,
		s.config.Consumer, s.topic, transport.MaxSliceEvents, transport.MaxSliceBytes, s.config.ClaimTime.Milliseconds(), mostFollowers, floor)
	if err != nil {
		return nil, at, fmt.Errorf("inbox: claim a slice: %w", err)
	}
	queue := 0 // numbers the keys, from 1
	read := func(scan postgres.Scan) error {
		var first bool // the event is the first of its key
		var row claimedRow
		if err := scan(append(row.columns(), &first)...); err != nil {
			return err
		}
		e, err := row.message(s.setup)
		if err != nil {
			return err
		}
		if first {
			queue++
		}
		d, _ := event.DeliveryFromContext(e.msg.Context())
		d.Topic = s.topic // an event without an offset and a time has no Delivery in its context
		records = append(records, transport.Record{Message: e.msg, Delivery: d, Queue: queue, Row: &transport.Row{EventID: e.id, Claim: e.claim}})
		return nil
	}
	err = s.store.inClaimTx(ctx, func(tx *sql.Tx, now time.Time) error {
		at = now
		return postgres.Each(ctx, tx, statement, arguments, read)
	})
	if err != nil {
		return nil, at, fmt.Errorf("inbox: claim a slice: %w", err)
	}
	return records, at, nil
}

// handle passes a slice to its handler, and returns the records with their outcomes. If the handler does not return in time at a
// shutdown, handle returns nil, and the events stay claimed.
func (s *slicer) handle(records []transport.Record) []transport.Record {
	returned := make(chan struct{})
	go func() { // like the goroutine of a message's handler, this one may outlive the subscription
		defer close(returned)
		s.taker.Take(s.life.handling, records)
	}()
	if !s.life.awaitHandler(returned, nil) {
		return nil
	}
	return records
}

// end ends the claims of the events that a slice has not handled, and adapts the depth of the next slice.
func (s *slicer) end(end sliceEnd) {
	s.open--
	for _, id := range end.parked {
		s.claimer.working.remove(id)
	}
	records := end.records
	var ids pq.StringArray
	var claims pq.Int64Array
	var again pq.BoolArray // whether the event may join another slice, and so gets its earlier claim number back
	for _, r := range records {
		if r.Outcome != transport.Handled {
			ids = append(ids, r.Row.EventID)
			claims = append(claims, r.Row.Claim)
			again = append(again, r.Outcome == transport.Later)
		}
	}
	// If an event needs the middleware, the events behind it were claimed in vain, and must be claimed again. So the depth falls to a
	// quarter after a slice that has mostly failed (500, 125, 31), and doubles after any other.
	mostlyUnhandled := 2*len(ids) > len(records)
	if mostlyUnhandled {
		s.keyDepth = max(s.keyDepth/4, 1)
	} else {
		s.keyDepth = min(2*s.keyDepth, transport.MaxSliceEvents)
	}
	if len(ids) == 0 {
		return
	}
	ctx, cancel := s.life.forStatement()
	defer cancel()
	if _, err := postgres.Exec(ctx, s.store.db, s.store.SQL(sliceUnclaimSQL), s.config.Consumer, ids, claims, again); err != nil {
		s.logger.Info("Cannot release the events of a slice; trying again",
			watermill.LogFields{"topic": s.topic, "events": len(ids), "error": err.Error()})
		s.retryFirstOfKeys(records)
	}
}

// retryFirstOfKeys is called if the claims of a slice could not be ended. Each poll then tries again for the first unhandled
// event of each key. That is enough, because the events behind it are blocked, and become due one by one.
//
// The failed statement may have committed after all. The retry can then end the claim of the next slice on that event. That is as
// safe as a claim that expires.
func (s *slicer) retryFirstOfKeys(records []transport.Record) {
	queue := 0 // the key whose first unhandled event was found last
	for _, r := range records {
		if r.Outcome != transport.Handled && r.Queue != queue {
			queue = r.Queue
			logged := logkeys.Consumed(s.config.Consumer, s.topic, r.Row.EventID, nil)
			s.ender.endLater(claimEnd{id: r.Row.EventID, number: r.Row.Claim, logged: logged})
		}
	}
}
