//go:build gate

package pgbroker_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/consumer/activity"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/outbox/pgbroker"
)

const (
	// interval is the SaveInterval of a replica, and so also sets the time in which an offer must be taken.
	interval = 150 * time.Millisecond
	// aWhile has room for a few looks at the replicas.
	aWhile = 10 * interval
)

// replica stands for a process with a router. Its heartbeats come from system.beat.
type replica struct {
	system
	broker  *pgbroker.Broker
	process *roster.Process
	monitor *activity.Monitor
}

// declare makes a replica whose consumers do not read yet.
func (s system) declare(consumers ...string) replica {
	b, db := s.broker(s.consumerDSN)
	r := replica{s, b, roster.NewProcess(db, "millrace", watermill.NopLogger{}), activity.NewMonitor(db, watermill.NopLogger{})}
	for _, name := range consumers {
		r.process.Add(roster.Entry{Consumer: name, Topic: "orders", Types: []string{"paid"}, Formats: map[string]int{"paid": 2}})
	}
	require.NoError(s, r.process.Declare(s.Context()))
	return r
}

func (s system) start(consumers ...string) replica {
	r := s.declare(consumers...)
	for _, name := range consumers {
		r.consume(pgbroker.SubscriberConfig{Consumer: name})
	}
	return r
}

func (r replica) consume(config pgbroker.SubscriberConfig) reader {
	config.SaveInterval, config.Lease = interval, time.Hour
	subscriber, err := r.broker.NewSubscriber(config)
	require.NoError(r, err)
	r.Cleanup(func() { require.NoError(r, subscriber.Close()) })
	consumer := transport.Consumer{Process: r.process, Activity: r.monitor.Consumer(config.Consumer), Timeout: time.Hour}
	messages, err := consumer.Subscribe(r.Context(), subscriber, "orders")
	require.NoError(r, err)
	return reader{subscriber, r.T, messages}
}

// reads is the SQL for the consumers whose cursor the replica has taken.
func (r replica) reads() string {
	return fmt.Sprintf(`(select count(*) from millrace.inbox_cursor where owner = '%s' and lease_until > now() + '1 minute')`, r.process.ID())
}

// beat gives a heartbeat for every replica, and returns whether the condition holds.
func (s system) beat(condition string) func() bool {
	return func() bool {
		testkit.Exec(s, s.db, `update millrace.inbox_process set seen_at = millrace.clock()`)
		return testkit.Scan[bool](s, s.db, "select "+condition)
	}
}

// countMoves makes the sequence moves count the changes of owners from now on.
func (s system) countMoves() {
	testkit.Exec(s, s.db, `create sequence moves minvalue 0; select nextval('moves');
		create function count_move() returns trigger language plpgsql security definer as $$ begin perform nextval('moves'); return null; end $$;
		create trigger count_move after update on millrace.inbox_cursor for each row when (new.owner <> old.owner) execute function count_move()`)
}

// settle gives heartbeats until the condition holds. On a busy machine, a replica can miss an offer. So the replicas vanish now and
// then, which ends the pause before the next offer.
func (s system) settle(condition string) {
	s.Helper()
	holds, began := s.beat(condition), time.Now()
	require.Eventually(s, func() bool {
		testkit.Exec(s, s.db, `update millrace.inbox_process set stopped = $1`, time.Since(began)%(8*aWhile) > 6*aWhile)
		return holds()
	}, 3*time.Minute, interval, condition)
	testkit.Exec(s, s.db, `update millrace.inbox_process set stopped = false`)
}

func TestReplicasShareTheTopicsThatTheyHave(t *testing.T) {
	s := newSystem(t)
	all := numbered("c", 6)
	first := s.start(all...)
	s.await(first.reads() + " = 6")
	second, third, other := s.start(all...), s.start(all...), s.start("other")
	s.await(other.reads() + " = 1")
	testkit.Never(t, func() bool { return testkit.Scan[int](t, s.db, "select "+first.reads()) < 6 }, aWhile, interval, "a replica has not run for a while")

	s.settle(fmt.Sprintf("(%s, %s, %s) = (2, 2, 2)", first.reads(), second.reads(), third.reads()))
	s.countMoves()
	testkit.Never(t, s.beat("last_value > 0 from moves"), aWhile, interval, "even shares stay")
}

func TestATopicStaysForASlowCallButNotForAWait(t *testing.T) {
	s := newSystem(t)
	first := s.start("a", "b")
	s.await(first.reads() + " = 2")
	order := activity.Event{Topic: "orders"}
	var spans []activity.Span
	for _, name := range []string{"a", "b"} {
		spans = append(spans, first.monitor.Consumer(name).Call(order, time.Hour))
		first.monitor.Consumer(name).Wait(order)
		first.monitor.Consumer(name).Run(order, time.Hour) // it waits for the pool
	}
	require.Eventually(t, func() bool { return first.monitor.Consumer("b").Stats().Longest > 5*time.Second }, time.Minute, often)
	second := s.start("a", "b")
	testkit.Never(t, s.beat(first.reads()+" < 2"), aWhile, interval)

	spans[1].End()
	s.settle(second.reads() + " = 1")
	require.Equal(t, "b", testkit.Scan[string](t, s.db, `select consumer from millrace.inbox_cursor where owner = $1`, second.process.ID()))
}

func TestAReplicaThatTakesNothingPausesATopicOnlyOnce(t *testing.T) {
	s := newSystem(t)
	first := s.start("a", "b")
	s.await(first.reads() + " = 2")
	s.countMoves()
	s.declare("a", "b")
	require.Eventually(t, s.beat("last_value = 2 from moves"), time.Minute, interval, "an offer, and the return")
	testkit.Never(t, s.beat("last_value > 2 from moves"), time.Second+aWhile, interval)
}

func TestAReplicaWhoseLeaseHasRunOutGetsNoOffer(t *testing.T) {
	s := newSystem(t)
	first := s.start("a", "b")
	s.await(first.reads() + " = 2")
	s.countMoves()
	dead := s.declare("a", "b", "c")
	moved := func() bool { return testkit.Scan[bool](t, s.db, "select last_value > 0 from moves") }
	testkit.Never(t, moved, aWhile, interval, "it has had only one heartbeat")

	testkit.Exec(t, s.db, `with beat as (update millrace.inbox_process set seen_at = now())
		insert into millrace.inbox_cursor (consumer, topic, next, owner, lease_until) values ('c', 'orders', 0, $1, now())`, dead.process.ID())
	testkit.Never(t, moved, aWhile, interval)
}

// A replica with wrapped subscribers declares itself too, but takes cursors under ids of their own.
func TestAReplicaWithWrappedSubscribersGetsItsShare(t *testing.T) {
	s := newSystem(t)
	all := numbered("c", 4)
	first := s.start(all...)
	s.await(first.reads() + " = 4")
	testkit.Exec(t, s.db, `update millrace.inbox_process set name = 'first'`)
	s.declare(all...)
	for _, name := range all {
		s.read(pgbroker.SubscriberConfig{Consumer: name, Lease: time.Hour, SaveInterval: 2 * often})
	}
	s.settle(first.reads() + " = 2 and (select count(*) = 2 from millrace.inbox_cursor where owner not in (select process from millrace.inbox_process))")
	s.countMoves()
	testkit.Never(t, s.beat("last_value > 0 from moves"), time.Second+aWhile, interval)
}

func TestAMoveCancelsNoHandlerButAShutdownDoes(t *testing.T) {
	s := newSystem(t)
	s.send("a1")
	first := s.declare("a", "b")
	moving := first.consume(pgbroker.SubscriberConfig{Consumer: "a", CloseTimeout: often})
	first.consume(pgbroker.SubscriberConfig{Consumer: "b"}).gets("a1")
	running := moving.hold("a1")
	s.countMoves()
	s.declare("a")
	require.Eventually(t, s.beat("last_value > 0 from moves"), time.Minute, interval)
	require.NoError(t, running.Context().Err())
	require.NoError(t, moving.Close())
	require.Error(t, running.Context().Err())
}

func TestACursorGoesBeforeItsLastHandlerEndsOnlyToReplicasWithItsRoutes(t *testing.T) {
	const equal = "types = types"
	for name, c := range map[string]struct {
		foreign     bool
		parallelism int
		replicas    []string // how each differs
		letsGo      bool
	}{
		"equal":             {replicas: []string{equal, "types = '{}', stopped = true"}, letsGo: true},
		"more routes":       {replicas: []string{`types = '{paid, sent}', formats = '{"paid": 3, "sent": 1}'`, "types = '{}', others = true"}, letsGo: true},
		"one lacks a route": {replicas: []string{equal, "types = '{sent}'"}},
		"an older format":   {replicas: []string{`formats = '{"paid": 1}'`}},
		"no replica yet":    {},
		"one at a time":     {replicas: []string{equal}, parallelism: 1},
		"another caller":    {replicas: []string{equal}, foreign: true},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSystem(t)
			s.send("a1")
			for _, change := range c.replicas {
				testkit.Exec(t, s.db, "update millrace.inbox_process set "+change+" where process = $1", s.declare("billing").process.ID())
			}
			read := s.read
			if !c.foreign {
				read = s.declare("billing").consume
			}
			first := read(pgbroker.SubscriberConfig{Consumer: "billing", Parallelism: c.parallelism, CloseTimeout: time.Hour})
			slow := first.hold("a1")
			defer slow.Ack()
			closed := make(chan error, 1)
			go func() { closed <- first.Close() }()
			const released = "lease_until <= now() from millrace.inbox_cursor"
			if c.letsGo {
				s.await(released)
			} else {
				testkit.Never(t, s.beat(released), time.Second+aWhile, interval)
			}
			require.NoError(t, context.Cause(slow.Context()), "the handler may finish")
			require.Empty(t, closed)
			slow.Ack()
			require.NoError(t, testkit.Receive(t, closed))
			require.True(t, testkit.Scan[bool](t, s.db, "select next = 1 and "+released), "its progress is stored")
		})
	}
}
