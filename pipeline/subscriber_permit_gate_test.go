//go:build gate

package pipeline_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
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
	m.runParking(l.handle, 0)
	m.park("p1", "p2")
	m.makeDue()
	const end = "select due_at from millrace.inbox where event_id <> $1"
	running := testkit.Receive(t, l.entered)
	first := testkit.Scan[time.Time](t, m.db, end, running)
	require.Eventually(t, func() bool { return testkit.Scan[time.Time](t, m.db, end, running).After(first) }, 2*patience, 100*time.Millisecond)
}
