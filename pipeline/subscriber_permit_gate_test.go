//go:build gate

package pipeline_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/pipeline"
)

func TestOnKafkaAHandlerRunsAloneOnlyOnOnePartition(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		partitions int
		require    func(*team, *laterRounds)
	}{"one": {1, (*team).requireAlone}, "two": {2, (*team).requireBeside}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m, l := newTeamOn(t, testkit.Migrated(t), pipeline.Config{Brokers: testkit.Kafka(t), ReplayInterval: 20 * time.Millisecond}), newLaterRounds()
			m.name, m.topic = testkit.Group(t), testkit.Topic(t, c.partitions)
			m.runParking(l.handle, 0)
			c.require(m, l)
		})
	}
}

func TestATopicMovesOnlyAfterTheHandlerOfItsParkedEvent(t *testing.T) {
	t.Parallel()
	m, l := newTeam(t), newLaterRounds()
	defer l.release()
	router := m.runParking(l.handle, 0)
	m.park("p")
	m.makeDue()
	testkit.Receive(t, l.entered)
	closed := make(chan error, 1)
	go func() { closed <- router.Close() }()
	free := func() bool {
		return testkit.Scan[bool](t, m.db, "select lease_until <= clock_timestamp() from millrace.inbox_cursor")
	}
	testkit.Never(t, free, 2*time.Second, 50*time.Millisecond)
	l.release()
	require.NoError(t, testkit.Receive(t, closed))
	require.True(t, free())
}

func TestAParkedEventKeepsItsClaimWhileItWaitsForThePermit(t *testing.T) {
	t.Parallel()
	config := pipeline.Config{Broker: pipeline.Postgres, ReplayInterval: 20 * time.Millisecond, HandlerTimeout: time.Second}
	m, l := newTeamOn(t, testkit.Migrated(t), config), newLaterRounds()
	defer l.release()
	m.runParking(func(msg *message.Message) error {
		if msg.UUID == "n" {
			l.entered <- msg.UUID
			<-l.released
		}
		return l.handle(msg)
	}, 0)
	m.park("p")
	m.writeKeys(m.topic, "n")
	testkit.Receive(t, l.entered)
	m.makeDue()
	m.awaitTrue("select claim > 0 from millrace.inbox where event_id = 'p'")
	const end = "select due_at from millrace.inbox where event_id = 'p'"
	first := testkit.Scan[time.Time](t, m.db, end)
	require.Eventually(t, func() bool { return testkit.Scan[time.Time](t, m.db, end).After(first) }, 2*patience, 100*time.Millisecond)
}

// calling returns middleware that calls f with each message.
func calling(f func(*message.Message)) message.HandlerMiddleware {
	return func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			f(msg)
			return h(msg)
		}
	}
}

// A Timeout in front of Middleware would count that wait.
func TestNoEventWaitsForItsTurnInsideTheRouter(t *testing.T) {
	t.Parallel()
	m, l := newTeam(t), newLaterRounds()
	defer l.release()
	var routed atomic.Int32
	m.runOwn(l.handle, handlers.ConsumerConfig{Retry: &oneAttempt, Park: &parkForLong}, calling(func(*message.Message) { routed.Add(1) }), m.p.Middleware)
	m.park("p1", "p2")
	routed.Store(0)
	m.makeDue()
	testkit.Receive(t, l.entered)
	assert.Equal(t, 1, testkit.Scan[int](t, m.db, "select count(*) from millrace.inbox where claim > 0"))
	m.writeKeys(m.topic, "n")
	testkit.Never(t, func() bool { return routed.Load() > 1 }, 500*time.Millisecond, 20*time.Millisecond)
	l.release()
	m.await(m.rows, "n done, p1 done, p2 done")
}

func TestMiddlewareThatKeepsAMessageStopsNoOtherEvent(t *testing.T) {
	t.Parallel()
	m, l := newTeam(t), newLaterRounds()
	defer l.release()
	keep := calling(func(msg *message.Message) {
		if _, parked := inbox.ReplayedFromContext(msg.Context()); parked {
			assert.NoError(t, l.handle(msg))
		}
	})
	m.runOwn(l.handle, handlers.ConsumerConfig{Retry: &oneAttempt, Park: &parkForLong}, keep, m.p.Middleware)
	m.park("p")
	m.makeDue()
	testkit.Receive(t, l.entered)
	m.writeKeys(m.topic, "n")
	m.await(m.rows, "n done, p parked")
}

// requireAlone expects that neither a new nor a parked event runs beside a parked one.
func (m *team) requireAlone(l *laterRounds) {
	defer l.release()
	m.park("p1", "p2")
	m.makeDue()
	testkit.Receive(m.t, l.entered)
	m.writeKeys(m.topic, "n")
	testkit.Never(m.t, l.ranBeside, 500*time.Millisecond, 20*time.Millisecond)
	l.release()
	m.await(m.rows, "n done, p1 done, p2 done")
}

func TestAHandlerThatRanAloneAlsoDoesWithParkedEvents(t *testing.T) {
	t.Parallel()
	t.Run("Middleware", func(t *testing.T) {
		t.Parallel()
		m, l := newTeam(t), newLaterRounds()
		m.runParking(l.handle, 0)
		m.requireAlone(l)
	})
	t.Run("NoTransaction", func(t *testing.T) {
		t.Parallel()
		m, l := newTeam(t), newLaterRounds()
		m.runOwn(l.handle, handlers.ConsumerConfig{NoTransaction: true, Retry: &oneAttempt, Park: &parkForLong})
		m.requireAlone(l)
	})
	t.Run("a chain of one's own", func(t *testing.T) {
		t.Parallel()
		m, l := newTeam(t), newLaterRounds()
		m.run(l.handle, middleware.DeadLetter{DB: m.db, Park: parkForLong}.Middleware, middleware.Dedup{DB: m.db}.Middleware)
		m.requireAlone(l)
	})
}

func (l *laterRounds) ranBeside() bool { return l.arrivals.Load() > 0 || len(l.entered) > 0 }

func TestAReplicaLeavesParkedEventsToTheReaderOfTheirTopic(t *testing.T) {
	t.Parallel()
	reader, l := newTeam(t), newLaterRounds()
	defer l.release()
	reader.runParking(l.handle, 0)
	reader.park("p1", "p2", "p3", "p4", "p5", "p6") // more than the reader claims at once
	reader.makeDue()
	testkit.Receive(t, l.entered)

	replica := newTeamOn(t, reader.db, pipeline.Config{Broker: pipeline.Postgres, ReplayInterval: 20 * time.Millisecond})
	replica.runParking(l.handle, 0)
	testkit.Never(t, l.ranBeside, time.Second, 20*time.Millisecond)
	l.release()
	reader.await(reader.rows, "p1 done, p2 done, p3 done, p4 done, p5 done, p6 done")
}
