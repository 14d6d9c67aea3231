package forwarder_test

import (
	"bytes"
	"database/sql"
	"io"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
)

// shares are the numbers of shards that relays own, the largest first.
func shares(t *testing.T, db *sql.DB) []int {
	t.Helper()
	return testkit.Column[int](t, db, `select count(s.shard) from millrace.outbox_relay r
		left join millrace.outbox_shard s using (relay_id) group by r.relay_id order by 1 desc`)
}

func sharing(t *testing.T, db *sql.DB, want ...int) {
	t.Helper()
	var got []int
	eventually(t, func() bool { got = shares(t, db); return slices.Equal(got, want) }, "shards are not shared evenly")
}

// short is a configuration for tests of leases.
func short() outbox.SubscriberConfig {
	config := quick()
	config.Lease = 1500 * time.Millisecond
	return config
}

// If another relay owns all shards, RunOnce has nothing to do and reports that.
func TestRunBesideARelayIsTurnedAway(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	wire := &sendQueues{}
	f := run(t, db, wire, quick())
	sharing(t, db, 64)
	publish(t, db, "orders", orderEvent(1, 1))
	_, err := f.RunOnce(t.Context(), 10)
	require.ErrorIs(t, err, outbox.ErrLeaseHeld)
	settled(t, db)
	once(t, &wire.recorder)
}

// The claim commits, but its answer is lost. The relay finds its shards by the claim_id.
func TestShardsOfAClaimWhoseAnswerWasLostAreAdopted(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	cut := &cutter{when: []byte("set relay_id = $1")}
	proxied := testkit.Open(t, "postgres", testkit.Listen(t, dsn, cut.serve))
	wire := &sendQueues{}
	publish(t, db, "orders", orderEvent(1, 1), orderEvent(2, 1))
	f := run(t, proxied, wire, short())
	settled(t, db)
	require.Equal(t, 1, cut.cuts(), "the connection was cut when it carried the answer")
	require.Equal(testkit.Promise(t), 2, inOrder(t, &wire.recorder))
	require.Equal(t, 1, testkit.Scan[int](t, db, `select max(claim_version) from millrace.outbox_shard`), "nothing was claimed twice")
	require.Zero(t, f.Stats().Takeovers)
}

// cutter is a PostgreSQL proxy. The first time it sees a given statement, it lets the statement run and cuts the connection
// before the client gets the answer.
type cutter struct {
	when []byte
	mu   sync.Mutex
	done int
}

func (c *cutter) cuts() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.done
}

func (c *cutter) serve(client net.Conn, address string) {
	server, err := net.Dial("tcp", address)
	if err != nil {
		_ = client.Close()
		return
	}
	var mu sync.Mutex
	seen, armed := false, false // the statement was parsed; it is being executed
	var both sync.WaitGroup
	pipe := func(to, from net.Conn, pass func([]byte) bool) {
		defer to.Close()
		buffer := make([]byte, 64<<10)
		for {
			n, err := from.Read(buffer)
			if n > 0 && !pass(buffer[:n]) {
				return
			}
			if n > 0 {
				if _, err := to.Write(buffer[:n]); err != nil {
					return
				}
			}
			if err != nil {
				return
			}
		}
	}
	both.Go(func() {
		pipe(server, client, func(b []byte) bool {
			mu.Lock()
			defer mu.Unlock()
			armed = seen && b[0] == 'B'
			seen = seen || bytes.Contains(b, c.when)
			return true
		})
	})
	both.Go(func() {
		pipe(client, server, func([]byte) bool {
			mu.Lock()
			defer mu.Unlock()
			c.mu.Lock()
			defer c.mu.Unlock()
			if !armed || c.done > 0 {
				return true
			}
			c.done++
			return false
		})
	})
	both.Wait()
	_, _ = io.Copy(io.Discard, server)
	_ = server.Close()
	_ = client.Close()
}

// shiftClock moves the database's clock.
func shiftClock(t *testing.T, db *sql.DB, by string) {
	t.Helper()
	testkit.Exec(t, db, `create or replace function millrace.clock() returns timestamptz language sql volatile as
		'select clock_timestamp() + interval ''`+by+`'''`)
}

// A clock jump of one hour ends every lease. A relay that lost its lease must not settle its events in flight.
func TestAClockThatGoesForwardLosesAndReordersNothing(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	for version := 1; version <= 30; version++ {
		publish(t, db, "orders", orderEvent(1, version))
	}
	reached, proceed := make(chan struct{}), make(chan struct{})
	calls := 0
	wire := &sendQueues{before: func([]*message.Message) {
		if calls++; calls == 3 {
			close(reached)
			<-proceed
		}
	}}
	config := short()
	config.BatchSize = 5
	run(t, db, wire, config)
	<-reached
	shiftClock(t, db, "1 hour")
	claims := testkit.Scan[int](t, db, `select sum(claim_version) from millrace.outbox_shard`)
	eventually(t, func() bool {
		return testkit.Scan[bool](t, db, `select count(*) = 0 from millrace.outbox_relay where lease_until > millrace.clock()`)
	}, "the lease has not ended")
	close(proceed)
	settled(t, db)
	require.Equal(testkit.Promise(t), 30, inOrder(t, &wire.recorder))
	eventually(t, func() bool {
		return testkit.Scan[int](t, db, `select sum(claim_version) from millrace.outbox_shard`) > claims
	}, "not claimed anew")
}
