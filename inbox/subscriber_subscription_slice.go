package inbox

import (
	"context"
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

// A consumer that takes slices gets its waiting events in slices too: the due event of each key, and the blocked ones behind it.
// The key's row stays until its last event is done, so no record of the topic overtakes them.
//
// The column claim says how an event is delivered. A slice claims only events that have never been claimed. An event that the slice
// leaves to the middleware keeps that claim, and so do the events of a process that dies. These are then emitted as messages.

var (
	//go:embed sql/slice_claim.sql
	sliceClaimSQL string
	//go:embed sql/slice_unclaim.sql
	sliceUnclaimSQL string
)

// slicer is the part of a subscription that offers slices.
type slicer struct {
	taker transport.Taker // nil if the consumer takes single events
	ended chan sliceEnd   // one for each open slice
	open  int
	depth int // the most events of one key in the next slice
}

// sliceEnd is the result of a slice.
type sliceEnd struct {
	records []transport.Record // nil if its handler was abandoned
	since   time.Time          // as in answer
	parked  []string           // the first event of each key
}

// offerSlices claims and offers slices until enough are open, or no event is due. It returns the floor for the next slice.
func (s *parkedSubscription) offerSlices(ctx, handling context.Context, cutOff func()) (floor time.Time, err error) {
	for s.taker != nil && s.open < transport.SlicesAtOnce && ctx.Err() == nil {
		records, at, err := s.claimSlice(handling)
		if err != nil {
			return s.floor, err
		}
		if len(records) == 0 {
			return at, nil
		}
		s.open++
		var parked []string
		for i, r := range records {
			if i == 0 || r.Queue != records[i-1].Queue {
				parked = append(parked, r.Row.EventID)
				s.working.add(r.Row.EventID)
			}
		}
		go func() { s.ended <- sliceEnd{s.offer(ctx, handling, cutOff, records), at, parked} }()
	}
	return s.floor, nil
}

// claimSlice returns no record after an error, because a key must have no gap. It also returns the database's time.
func (s *parkedSubscription) claimSlice(handling context.Context) (records []transport.Record, at time.Time, err error) {
	ctx, cancel := context.WithTimeout(s.statements, postgres.SettleTimeout)
	defer cancel()
	queue := 0
	statement, arguments, err := s.completeClaim(ctx, sliceClaimSQL,
		s.config.Consumer, s.topic, transport.MaxSliceEvents, transport.MaxSliceBytes, s.config.ClaimTime.Milliseconds(), s.depth-1, s.floor)
	if err != nil {
		return nil, at, fmt.Errorf("inbox: claim a slice: %w", err)
	}
	read := func(scan postgres.Scan) error {
		var first bool
		var row claimedRow
		if err := scan(append(row.columns(), &first)...); err != nil {
			return err
		}
		e, err := s.messageOf(handling, &row)
		if err != nil {
			return err
		}
		if first {
			queue++
		}
		d, _ := event.DeliveryFromContext(e.msg.Context())
		d.Topic = s.topic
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

// offer returns the records with their outcomes. At a shutdown it waits as emit does, and then returns nil.
func (s *parkedSubscription) offer(ctx, handling context.Context, cutOff func(), records []transport.Record) []transport.Record {
	taken := make(chan struct{})
	go func() { // like the goroutine of a message, it may outlive the subscription
		defer close(taken)
		s.taker.Take(handling, records)
	}()
	select {
	case <-taken:
		return records
	case <-ctx.Done():
	}
	defer time.AfterFunc(s.config.CloseTimeout, cutOff).Stop()
	select {
	case <-taken:
		return records
	case <-time.After(s.config.CloseTimeout + cutOffTimeout):
		return nil
	}
}

// endSlice ends the claims of the events that were not handled.
func (s *parkedSubscription) endSlice(end sliceEnd) {
	s.open--
	for _, id := range end.parked {
		s.working.remove(id)
	}
	s.lowerFloor(end.since)
	records := end.records
	var ids pq.StringArray
	var claims pq.Int64Array
	var again pq.BoolArray
	for _, r := range records {
		if r.Outcome != transport.Handled {
			ids, claims, again = append(ids, r.Row.EventID), append(claims, r.Row.Claim), append(again, r.Outcome == transport.Later)
		}
	}
	// Where many events need the middleware, long keys would be claimed again and again.
	if 2*len(ids) > len(records) {
		s.depth = max(s.depth/4, 1)
	} else {
		s.depth = min(2*s.depth, transport.MaxSliceEvents)
	}
	if len(ids) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(s.statements, postgres.SettleTimeout)
	defer cancel()
	if _, err := postgres.Exec(ctx, s.store.db, s.store.query(sliceUnclaimSQL), s.config.Consumer, ids, claims, again); err != nil {
		s.logger.Info("Cannot release the events of a slice; trying again",
			watermill.LogFields{"topic": s.topic, "events": len(ids), "error": err.Error()})
		s.retryFirstOfKeys(records)
	}
}

// retryFirstOfKeys leaves the claim of each key's first unhandled event to retryClaims. The events behind it are blocked, so they
// have no due time, and follow one by one. If the release has committed although it seemed to fail, the retry can end the claim of the
// next slice. That is as safe as a claim that expires.
func (s *parkedSubscription) retryFirstOfKeys(records []transport.Record) {
	queue := 0
	for _, r := range records {
		if r.Outcome != transport.Handled && r.Queue != queue {
			queue = r.Queue
			logged := logkeys.Consumed(s.config.Consumer, s.topic, r.Row.EventID, nil)
			s.unended = append(s.unended, claimEnd{id: r.Row.EventID, number: r.Row.Claim, logged: logged})
		}
	}
}
