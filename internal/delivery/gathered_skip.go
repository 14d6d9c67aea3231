package delivery

// No handler runs for a skip, so many skips can share one INSERT instead of having a transaction each (package gather). While a skip waits
// for that statement, its message steps aside: it stays unanswered, but lets the next message of its key run.
//
// The INSERT takes only the simple cases. An event that it leaves out gets its own transaction afterwards. This file takes
// a single message through that wait, and slice_skips.go a slice.

import (
	"context"
	"fmt"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/transport"
)

// ErrOutOfOrder has a message delivered again, so that it does not overtake an earlier one of its key. It wraps ErrStopping, so it is
// neither logged nor counted as a failure.
var ErrOutOfOrder = fmt.Errorf("an earlier event of the key must be delivered again: %w", ErrStopping)

// skipBehind is the Aside of a skip whose key has a handled event without a row. It passes that event's Aside on to the next message.
type skipBehind struct {
	*gathered

	callers transport.Aside
}

// asidesBefore returns the key's previous skip, and the latest message of the key that a caller has let step aside. Each is nil unless it
// still waits for its row.
func asidesBefore(position *transport.KeyPosition) (skip *gathered, callers transport.Aside) {
	switch before := position.Before.(type) {
	case *gathered:
		return before, nil
	case skipBehind:
		return before.gathered, before.callers
	}
	return nil, position.Before
}

// CallersAside returns the latest message of the key that has stepped aside and is no skip, or nil.
func CallersAside(position *transport.KeyPosition) transport.Aside {
	_, callers := asidesBefore(position)
	return callers
}

// AwaitSkips waits for the earlier skips of the message's key. One of them may turn out to be parked, which must block this message.
func AwaitSkips(ctx context.Context) error {
	if position := transport.KeyPositionOf(ctx); position != nil {
		if before, _ := asidesBefore(position); !before.Await(ctx) {
			return ErrOutOfOrder
		}
	}
	return nil
}

// GatherOr records a simple skip together with others. For any other event, it calls alone, behind the earlier skips of the key.
func (c *Consumer) GatherOr(d *Delivery, alone Step) error {
	position := transport.KeyPositionOf(d.Context())
	if position == nil || !c.config.KeyQueues { // only a subscriber with key queues lets a message step aside
		return alone(d)
	}
	before, callers := asidesBefore(position)
	eventType, isSimple := c.simpleSkip(d)
	if isSimple && position.Claim(d.Message) { // Claim asks whether the message may step aside
		// The shared statement bypasses the Settler, so wait here during a pause or an outage.
		if !c.settler.AwaitResume(d.Context(), c.config.Name) || c.config.Outage.Wait(d.Context()) != nil {
			return ErrStopping
		}
		if m := c.config.Routes.skips.join(d, eventType, before, position.Fetched); m != nil {
			var aside transport.Aside = m
			if callers != nil {
				aside = skipBehind{m, callers}
			}
			position.StepAside <- aside // the subscriber may now deliver the key's next message
			return c.finishGathered(d, m, before, position.Spare, eventType, alone)
		}
	}
	carried, err := c.CarrySkips(d.Context())
	if err != nil {
		return err
	}
	defer carried.End(d.Context())
	d.Carried = carried
	return alone(d)
}

// simpleSkip returns the type of a simple skip: an event that has no route, and no other reason for a transaction of its own.
func (c *Consumer) simpleSkip(d *Delivery) (eventType string, ok bool) {
	middlewareMustSeeIt := !c.gathers
	if middlewareMustSeeIt || d.Refusal(c.effect.RequireEventID) != nil { // a refused event, such as an undecodable one, is no skip
		return "", false
	}
	if !postgres.IsASCII(d.OtherRowID) { // the database's encoding might lack a character, and that would fail the statement for all
		return "", false
	}
	return c.config.Routes.skips.insertableType(d)
}

// finishGathered waits for the shared statement, and then for the previous skip of the key. If the statement has written the row, it calls
// the hooks. Otherwise it calls alone. The message has stepped aside, so the subscriber's workers no longer limit how many messages do
// this at once. The parameter permits limits that instead, unless the delivery takes StatementPermits for each statement.
//
// m is the message's membership in the statement, and before is that of the key's previous skip, or nil.
func (c *Consumer) finishGathered(d *Delivery, m, before *gathered, permits Permits, eventType string, alone Step) (err error) {
	keyMayContinue := false
	defer func() { m.Finish(keyMayContinue) }()
	written := m.Written(d.Context())
	inOrder := before.Await(d.Context())
	mustRedeliver := !written && (!inOrder || Stopping(d.Context())) // a committed row is acked in any case
	if mustRedeliver {
		return ErrOutOfOrder
	}
	// The event that has carried this skip waits for it, and holds a worker and its permits. So the skip must not wait for a permit.
	isAwaited := written && m.InLoad()
	// StatementPermits and permits are the same semaphore, so a delivery that held both could wait for itself.
	if d.StatementPermits == nil && !isAwaited {
		select {
		case permits <- struct{}{}:
			defer permits.Give()
		case <-d.Context().Done():
			return d.Context().Err()
		}
	}
	if written {
		c.config.Routes.skips.noteSkipped(eventType)
		err = c.reportSkip(d)
	}
	if !written || err != nil && !isAwaited { // after a panic in reportSkip, the usual steps deal with the event
		err = alone(d)
	}
	keyMayContinue = inOrder && err == nil
	return err
}

// reportSkip shows the hooks and the Tracer what the skip's own attempt would have shown them. It fails only if one of them panics.
func (c *Consumer) reportSkip(d *Delivery) (err error) {
	if d.trace == nil && c.effect.OnApplied == nil {
		return nil
	}
	d.Message.Metadata = WithID(d.Message.Metadata, d.event.ID)
	callHooks := Attempt(func(d *Delivery) (Result, error) {
		c.effect.Report(d, inbox.Applied, nil)
		return Result{Ending: Applied}, nil
	})
	report := callHooks.Recovered
	if d.trace != nil {
		_, err = d.trace.runAttempt(d, report)
	} else {
		_, err = report(d)
	}
	return err
}
