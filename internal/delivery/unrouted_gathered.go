package delivery

// No handler runs for a skip, so skips can share one INSERT. Their messages wait here, unanswered, and step aside for the later
// messages of their keys. The INSERT takes only the plain cases. Every other event takes the way of unrouted.go afterwards.

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/delivery/gather"
	"github.com/millrace-go/millrace/internal/process/guard"
	"github.com/millrace-go/millrace/internal/transport"
)

// gatherTime is how long a skip waits for others. It counts from the fetch, so that the waits do not add up behind router
// middleware that passes one message at a time.
const gatherTime = 100 * time.Millisecond

// minSkips is how many skips are worth the statements of a slice.
const minSkips = 32

// errOutOfOrder nacks a message as quietly as a shutdown does.
var errOutOfOrder = fmt.Errorf("an earlier event of the key must be delivered again: %w", errStopping)

type (
	gatherer = gather.Gatherer[roster.Arrival]
	gathered = gather.Member[roster.Arrival]
)

// join adds a skip to the next statement. It returns nil if the event must take its way alone.
func (r *Routes) join(d *Delivery, eventType string, before *gathered, fetched time.Time) *gathered {
	row := roster.Arrival{EventID: d.event.ID, Type: eventType, Delivery: d.event.Delivery, Payload: d.event.Payload}
	return r.gatherer.Join(d.ctx, row.EventID, row, before, fetched.Add(gatherTime))
}

func (r *Routes) insertSkips(ctx context.Context, events []roster.Arrival) []string {
	written, err := r.process.InsertSkips(ctx, r.consumer, r.topic, events)
	if err != nil { // if the cause lasts, each event's own transaction meets and reports it
		r.logger.Debug("Skips could not share a statement", watermill.LogFields{"events": len(events), "error": err.Error()})
	}
	return written
}

// gatherOr records a skip together with others. Any other delivery takes the step alone, after the earlier skips of its key.
func (c *Consumer) gatherOr(d *Delivery, alone Step) error {
	position := transport.KeyPositionOf(d.ctx)
	if position == nil || !c.config.KeyQueues {
		return alone(d)
	}
	before, _ := position.Before.(*gathered)
	if eventType, ok := c.plainSkip(d); ok && position.Claim(d.Message) {
		if !c.settler.awaitResume(d.ctx, c.config.Name) || c.config.Outage.Wait(d.ctx) != nil {
			return errStopping
		}
		if m := c.config.Routes.join(d, eventType, before, position.Fetched); m != nil {
			position.StepAside <- m
			return c.finishGathered(d, m, before, position.Spare, eventType, alone)
		}
	}
	if !before.Await(d.ctx) {
		return errOutOfOrder
	}
	return alone(d)
}

// plainSkip returns the type of an event that has no route, and no other reason for a transaction of its own.
func (c *Consumer) plainSkip(d *Delivery) (eventType string, ok bool) {
	if !c.gathers || d.refusal(c.effect.RequireEventID) != nil {
		return "", false
	}
	return c.config.Routes.skippedType(d)
}

// skippedType returns the type of an event whose inbox row can be inserted as a skip.
func (r *Routes) skippedType(d *Delivery) (eventType string, ok bool) {
	if d.event.Replayed || d.event.Returned.RecordID != "" { // a handler may have attempted it
		return "", false
	}
	_ = guard.Catch("TypeOf", func() { // a marshaler that panics does so again in the attempt
		route, name, err := r.Lookup(d.Message)
		eventType, ok = name, route == nil && err == nil
	})
	return eventType, ok && r.process.InsertsSkip(r.consumer, r.topic, roster.Unrouted{EventID: d.event.ID, Type: eventType})
}

// finishGathered waits for the shared statement. In the order of the key, it then calls the hooks, or takes the step alone.
func (c *Consumer) finishGathered(d *Delivery, m, before *gathered, spare Permits, eventType string, alone Step) (err error) {
	ok := false
	defer func() { m.Finish(ok) }()
	written := m.Written(d.ctx)
	inOrder := before.Await(d.ctx)
	if !written && (!inOrder || stopping(d.ctx)) {
		return errOutOfOrder
	}
	select {
	case spare <- struct{}{}:
		defer spare.give()
	case <-d.ctx.Done():
		return d.ctx.Err()
	}
	if written {
		c.config.Routes.logSkipped(eventType)
		err = c.reportSkip(d)
	}
	if !written || err != nil {
		err = alone(d)
	}
	ok = inOrder && err == nil
	return err
}

// reportSkip shows hooks and Tracer what the skip's own attempt would have shown them. Only their code can make it fail.
func (c *Consumer) reportSkip(d *Delivery) (err error) {
	if d.trace == nil && c.effect.OnApplied == nil {
		return nil
	}
	d.Message.Metadata = withID(d.Message.Metadata, d.event.ID)
	report := Attempt(func(d *Delivery) (Result, error) {
		c.effect.report(d, inbox.Applied, nil)
		return Result{Ending: Applied}, nil
	}).Recovered
	if d.trace != nil {
		_, err = d.trace.runAttempt(d, report)
	} else {
		_, err = report(d)
	}
	return err
}

// gather takes a slice that has only a few skips, and reports whether it did. Its records step aside. One that the statement leaves
// out is nacked, and returns as a message.
func (s *slice) gather(ctx context.Context) bool {
	if s.starting || len(s.members) >= minSkips || s.members[0].record.Fetched.IsZero() {
		return false
	}
	for _, m := range s.members {
		plain := s.identify(m)
		if plain {
			m.skippedType, plain = s.routes.skippedType(&m.Delivery)
		}
		if !plain {
			return false
		}
	}
	last := map[int]transport.Aside{}
	for _, m := range s.members {
		if !s.isFree(m) {
			continue
		}
		before, _ := cmp.Or(last[m.record.Queue], m.record.Before).(*gathered)
		joined := s.routes.join(&m.Delivery, m.skippedType, before, m.record.Fetched)
		if joined == nil {
			s.leave(m)
			continue
		}
		m.record.Aside, last[m.record.Queue] = joined, joined
		go s.finishGathered(ctx, m, joined, before) // the subscriber waits for its answer
	}
	return true
}

func (s *slice) finishGathered(ctx context.Context, m *member, joined, before *gathered) {
	ok := false
	defer m.Message.Nack() // unless it is acked
	defer func() { joined.Finish(ok) }()
	if !joined.Written(ctx) {
		return
	}
	ok = before.Await(ctx)
	s.reporting.Lock()
	defer s.reporting.Unlock()
	s.routes.logSkipped(m.skippedType)
	endTrace := func() {}
	if s.config.Trace.Tracer != nil {
		endTrace = s.trace([]*member{m})
	}
	s.config.Effect.report(&m.Delivery, inbox.Applied, nil)
	endTrace()
	s.count(s.partition, 1)
	m.Message.Ack()
}

// awaitGathered keeps the members from overtaking the skips of their keys.
func (s *slice) awaitGathered(ctx context.Context) {
	for _, m := range s.members {
		if before, _ := m.record.Before.(*gathered); s.isFree(m) && !before.Await(ctx) {
			s.leave(m)
		}
	}
}
