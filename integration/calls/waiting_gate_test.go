//go:build gate

package calls_test

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// eachRoute runs a test with a call, and with an ordinary handler that uses the provider.
func eachRoute(t *testing.T, test func(t *testing.T, s *system, p *provider, route handlers.Route)) {
	called, handled := &provider{}, &provider{}
	t.Run("call", func(t *testing.T) {
		t.Parallel()
		test(t, newSystem(t), called, called.route())
	})
	t.Run("handler", func(t *testing.T) {
		t.Parallel()
		test(t, newSystem(t), handled, invoiced.On(func(ctx context.Context, tx *sql.Tx, i invoice) error {
			receipt, err := handled.charge(ctx, "", i)
			if err != nil {
				return err
			}
			return book(ctx, tx, i, receipt)
		}))
	})
}

func oneIn(per time.Duration) handlers.ConsumerConfig {
	return handlers.ConsumerConfig{RateLimit: handlers.RateLimit{Events: 1, Per: per}}
}

func TestOnlyARunNeedsAToken(t *testing.T) {
	eachRoute(t, func(t *testing.T, s *system, p *provider, route handlers.Route) {
		p.answer = func(context.Context, invoice, int) error { return event.RetryAfter(errDown, time.Hour) }
		acked(t, s.start(oneIn(time.Hour), route).deliver("a1", "ann"))

		other := s.start(oneIn(time.Hour), route)
		unrouted := event.New("other", []byte("{}"))
		other.messages <- unrouted
		acked(t, unrouted)
		acked(t, other.deliver("a1", "ann"))
		acked(t, other.deliver("a2", "ann"))

		fresh := other.deliver("b1", "bob")
		s.await(waiting, 1)
		other.stop()
		testkit.Await(t, fresh.Nacked(), time.Minute, "no nack")
		assert.Equal(t, []string{"a1"}, p.seen())
		assert.Zero(t, s.count("millrace.external_effect where event_id = 'b1'"))
	})
}

func TestWaitingRenewsTheClaim(t *testing.T) {
	eachRoute(t, func(t *testing.T, s *system, p *provider, route handlers.Route) {
		p.answer = func(context.Context, invoice, int) error { return event.RetryAfter(errDown, time.Millisecond) }
		process := s.start(oneIn(time.Hour), route)
		process.deliver("a1", "ann")
		s.await("millrace.inbox where claim = 1 and due_at - updated_at between '12 s' and '90 s'", 1)
		process.stop()
		assert.Equal(t, 1, s.count("millrace.inbox where claim = 1 and rounds = 0 and attempts = 0 and due_at < millrace.clock() + '1 s'"))
	})
}

func TestPauseIsCheckedAfterTheWait(t *testing.T) {
	eachRoute(t, func(t *testing.T, s *system, p *provider, route handlers.Route) {
		p.answer = func(_ context.Context, _ invoice, try int) error {
			if try == 1 {
				return event.RetryAfter(errDown, time.Millisecond)
			}
			return nil
		}
		s.start(oneIn(3*time.Second), route).deliver("a1", "ann")
		s.await("millrace.inbox where claim = 1", 1)
		require.NoError(t, s.store.Pause(t.Context(), "billing", operator, false))
		s.await("millrace.inbox where claim = 1 and due_at < millrace.clock()", 1)
		assert.Len(t, p.seen(), 1)

		require.NoError(t, s.store.Resume(t.Context(), "billing", operator, false))
		s.await("paid", 1)
	})
}

// A suspect stops all handlers of its process when it is admitted. It must not do so for each look at the lease that its crash has left.
// The test is not parallel, because it would stop the handlers of other tests too.
func TestSuspectWaitsOnceForTheLease(t *testing.T) {
	s, p := newSystem(t), &provider{}
	process := s.start(handlers.ConsumerConfig{}, p.route())
	testkit.Exec(t, s.db, `insert into millrace.inbox_suspect (consumer, event_id, crashes) values ('billing', 'a1', 4);
		insert into millrace.inbox_call (consumer, event_id, holder, lease_until, deaths)
		values ('billing', 'a1', gen_random_uuid(), millrace.clock() + '2 s', 0)`)
	acked(t, process.deliver("a1", "ann"))
	alone := 0
	for _, line := range process.log.Captured()[watermill.InfoLogLevel] {
		if strings.HasPrefix(line.Msg, "Event runs alone") {
			alone++
		}
	}
	assert.Contains(t, []int{1, 2}, alone)
	assert.Equal(t, []string{"a1"}, paid(t, s.db))
}

func TestProcessesShareTheRate(t *testing.T) {
	const events, gap = 12, 100 * time.Millisecond
	eachRoute(t, func(t *testing.T, s *system, p *provider, route handlers.Route) {
		processes := []*process{s.start(oneIn(gap), route), s.start(oneIn(gap), route)}
		began := time.Now()
		for n := range events {
			processes[n%2].deliver(fmt.Sprint(n), fmt.Sprint(n))
		}
		s.await("millrace.inbox where state = 'done' and attempts = 1", events)
		assert.GreaterOrEqual(t, time.Since(began), (events-1)*gap)
		assert.Len(t, p.seen(), events)
	})
}

func TestOnlyTransientCallsOpenTheBreaker(t *testing.T) {
	for waits, failure := range []error{event.Permanent(errDown), event.RetryAfter(errDown, time.Hour)} {
		s := newSystem(t)
		testkit.Exec(t, s.db, `create table waited (id text); grant all on waited to public;
			create function note() returns trigger language plpgsql as $$ begin insert into waited values (new.event_id); return null; end $$;
			create trigger note after update on millrace.inbox_suspect for each row when (new.process is null) execute function note()`)
		p := &provider{answer: func(_ context.Context, i invoice, _ int) error {
			if i.Customer == "good" {
				return nil
			}
			return failure
		}}
		process := s.start(handlers.ConsumerConfig{}, p.route())
		for n, customer := range []string{"a", "b", "c", "d", "e", "good", "good"} {
			acked(t, process.deliver(fmt.Sprint(n), customer))
		}
		assert.Equal(t, waits, s.count("(select distinct id from waited) w"), failure)
		assert.Len(t, paid(t, s.db), 2)
	}
}

func TestExpiredLeaseRepeatsTheKey(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	frozen, entered, answers := slowProvider()
	first := s.start(handlers.ConsumerConfig{}, frozen.route()).deliver("a1", "ann")
	testkit.Receive(t, entered)
	testkit.Exec(t, s.db, "update millrace.inbox_call set holder = gen_random_uuid(), lease_until = millrace.clock()")
	successor := &provider{}
	acked(t, s.start(handlers.ConsumerConfig{}, successor.route()).deliver("a1", "ann"))
	answers <- nil
	acked(t, first)
	assert.Equal(t, frozen.keys, successor.keys)
	assert.Equal(testkit.Promise(t), []string{"a1"}, paid(t, s.db))
}
