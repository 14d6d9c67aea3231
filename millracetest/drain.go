package millracetest

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/delivery/route"
	"github.com/millrace-go/millrace/internal/process/backoff"
)

var (
	//go:embed sql/next_work.sql
	nextWorkSQL string
	//go:embed sql/clock.sql
	clockSQL string
)

const setClockSQL = "select setval('millracetest.ahead', $1::bigint)"

var errFailedInHandler = errors.New("the test has failed inside a handler, for example in a mock, so the kit does not wait for the remaining work")

// never is the time until the next work if no event waits.
const never = time.Duration(math.MaxInt64)

// Deliver puts messages on the broker, as another service would, and calls Drain. Pass a message twice to test a duplicate. It
// fails the test if the topic has no consumer or listener.
func (k *Kit) Deliver(topic string, messages ...*message.Message) {
	k.t.Helper()
	k.put(topic, messages)
	k.Drain()
}

// Deliver puts declared events on the broker, as another service would, and calls Drain. The versions of each aggregate count from
// 1 through all calls. It fails the test if the topic has no consumer or listener.
//
// A handler of Event.OnSlice gets the values of one call in one slice, within a slice's limits, unless its consumer has Middleware.
func Deliver[T any](k *Kit, declared handlers.Event[T], values ...T) {
	k.t.Helper()
	deliver(k, declared, values, nil)
}

// DeliverWith is Deliver for one event with attributes, such as event.Tenant. A declaration with TenantID needs no attribute.
func DeliverWith[T any](k *Kit, declared handlers.Event[T], value T, attributes ...event.Attribute) {
	k.t.Helper()
	deliver(k, declared, []T{value}, attributes)
}

func deliver[T any](k *Kit, declared handlers.Event[T], values []T, attributes []event.Attribute) {
	k.t.Helper()
	encode := route.DeclarationOf(declared.On(nil)).Encode
	messages := make([]*message.Message, len(values))
	for i, value := range values {
		msg, err := encode(value)
		k.check("Deliver", err)
		if m := msg.Metadata; m[event.AggregateIDKey] != "" {
			aggregate := [2]string{m[event.AggregateTypeKey], m[event.AggregateIDKey]}
			k.versions[aggregate]++
			m[event.AggregateVersionKey] = strconv.Itoa(k.versions[aggregate])
		}
		for _, set := range attributes {
			set(msg)
		}
		messages[i] = msg
	}
	k.put(declared.Topic, messages)
	if n := len(messages); n > 0 {
		k.broker.records[len(k.broker.records)-n].slice = n
	}
	k.Drain()
}

func (k *Kit) put(topic string, messages []*message.Message) {
	k.t.Helper()
	k.check("Deliver", k.subscribersHealth())
	if !slices.ContainsFunc(k.broker.subscriptions, func(s *subscription) bool { return s.topic == topic }) {
		k.check("Deliver", fmt.Errorf("topic %q has no consumer: call Consume or Handle first", topic))
	}
	k.check("Deliver", k.broker.Publish(topic, messages...))
}

// Drain relays and handles events until nothing is due and no handler or hook runs. That includes the events that handlers write.
// Retries take no time. Scheduled and parked events wait for their time: see Advance. If a handler fails the test, Drain ends it.
func (k *Kit) Drain() {
	k.t.Helper()
	k.check("Drain", k.run(0))
}

// Advance moves Millrace's clock forward by d. It drains at the start, each time that an event becomes due, and at the end. So one
// call can take a parked event through all its rounds, and a series through all its ticks. The clock also runs by itself.
// time.Now and SQL's now() do not move.
func (k *Kit) Advance(d time.Duration) {
	k.t.Helper()
	if d < 0 {
		k.check("Advance", fmt.Errorf("%s is negative: the clock only moves forward", d))
	}
	k.check("Advance", k.run(d))
}

// Now returns the time plus all that Advance has added. Give it to code that computes the time of a timer or of event.DeliverAt.
func (k *Kit) Now() time.Time { return time.Now().Add(time.Duration(k.ahead.Load())) }

func (k *Kit) run(d time.Duration) error {
	ctx, cancel := k.bounded()
	defer cancel()
	k.nacked.Store(nil)
	ctx, stop := k.untilFailed(ctx)
	defer stop()
	err := k.advance(ctx, d)
	switch {
	case err == nil || ctx.Err() == nil:
		return err
	case errors.Is(context.Cause(ctx), errFailedInHandler):
		return errFailedInHandler
	}
	if nacked := k.nacked.Load(); nacked != nil {
		err = *nacked
	}
	return fmt.Errorf("work is left after Config.Timeout of %s; look for a handler that blocks, always fails or feeds itself: %w", k.config.Timeout, err)
}

// untilFailed returns a context that ends soon after the test fails. A mock's Fatalf ends the handler's goroutine, and on the test's own
// router nothing may answer that message then. If the test has failed already, a further failure does not show.
func (k *Kit) untilFailed(ctx context.Context) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	if !k.t.Failed() {
		watching.Go(func() {
			for backoff.Sleep(ctx, 250*time.Millisecond) == nil {
				if k.t.Failed() {
					cancel(errFailedInHandler)
				}
			}
		})
	}
	return ctx, func() {
		cancel(nil)
		watching.Wait()
	}
}

func (k *Kit) advance(ctx context.Context, left time.Duration) error {
	if err := k.start(); err != nil {
		return err
	}
	for {
		next, err := k.drain(ctx)
		if err != nil || left == 0 {
			return err
		}
		step := min(next, left)
		left -= step
		if err := k.moveClock(ctx, step); err != nil {
			return err
		}
	}
}

// moveClock moves the database's clock ahead. Only its first call replaces Millrace's function clock.
func (k *Kit) moveClock(ctx context.Context, step time.Duration) error {
	if !k.hasClock {
		if _, err := postgres.Exec(ctx, k.db, k.statement(clockSQL)); err != nil {
			return err
		}
		k.hasClock = true
	}
	ahead := time.Duration(k.ahead.Add(int64(step)))
	_, err := postgres.Exec(ctx, k.db, setClockSQL, ahead.Microseconds())
	return err
}

// drain returns the time until the next event is due. The relay holds no lease between its runs, so the clock can jump then.
func (k *Kit) drain(ctx context.Context) (time.Duration, error) {
	for {
		if err := k.broker.deliver(ctx); err != nil {
			return 0, err
		}
		untilTick, err := k.series.Step(ctx)
		if err != nil {
			return 0, err
		}
		var next sql.NullInt64
		var relayHasWork bool
		ended := k.ended.Load()
		err = postgres.QueryRow(ctx, k.db, k.statement(nextWorkSQL)).Scan(&next, &relayHasWork)
		switch {
		case err != nil:
			return 0, err
		case k.begun.Load() > ended: // after its commit, a delivery still calls hooks, and may release the key's next event
		case !next.Valid, next.Int64 > never.Microseconds():
			return untilTick, nil
		case next.Int64 > 0:
			return min(untilTick, time.Duration(next.Int64)*time.Microsecond), nil
		}
		sent := 0
		if relayHasWork { // even an empty run is a whole session, and costs more than a parked event's round
			sent, err = k.relay.RunOnce(ctx, math.MaxInt32)
		}
		if err == nil && sent == 0 { // a consumer is at work on a parked event
			err = backoff.Sleep(ctx, pause)
		}
		if err != nil {
			return 0, err
		}
	}
}

// busy keeps Drain waiting until done is called.
func (k *Kit) busy() (done func()) {
	k.begun.Add(1)
	return func() { k.ended.Add(1) }
}

// noteDelivery keeps Drain waiting for a delivery. It also keeps the reason for a nack, because the database does not store it.
func (k *Kit) noteDelivery(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		defer k.busy()()
		produced, err := h(msg)
		if err != nil {
			k.nacked.Store(new(fmt.Errorf("consumer %q: %w", message.HandlerNameFromCtx(msg.Context()), err)))
		}
		return produced, err
	}
}
