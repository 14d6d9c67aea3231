//go:build gate

package forwarder_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
)

func TestRelaysShareEvenlyAsTheyComeAndGo(t *testing.T) {
	db := testkit.Migrated(t)
	wire := &sendQueues{}
	run(t, db, wire, short())
	sharing(t, db, 64)
	second := newForwarder(t, db, wire, newConfig(short()))
	ended := make(chan error, 1)
	go func() { ended <- second.Run(context.Background()) }()
	sharing(t, db, 32, 32)
	third := run(t, db, wire, short())
	sharing(t, db, 22, 21, 21)
	require.Zero(t, third.Stats().Takeovers, "shards are handed over, not taken")
	require.NoError(t, second.Close())
	require.NoError(t, <-ended)
	sharing(t, db, 32, 32)
}

func TestShardsOfACrashedRelayAreTakenOverWhenItsLeaseHasEnded(t *testing.T) {
	db := testkit.Migrated(t)
	wire := &sendQueues{}
	const crashed = `00000000-0000-0000-0000-000000000001`
	testkit.Exec(t, db, `insert into millrace.outbox_relay (relay_id, name, lease_ms, lease_until) values ($1, 'crashed', 2000, millrace.clock() + interval '2 s')`, crashed)
	testkit.Exec(t, db, `update millrace.outbox_shard set relay_id = $1, claim_id = $1, claim_version = 1`, crashed)
	publish(t, db, "orders", orderEvent(1, 1))
	f := newForwarder(t, db, wire, newConfig(short()))
	_, err := f.RunOnce(t.Context(), 10)
	require.ErrorIs(t, err, outbox.ErrLeaseHeld)
	require.Zero(t, f.Stats().Takeovers)

	running := run(t, db, wire, short())
	eventually(t, func() bool { return testkit.Scan[int](t, db, `select count(*) from millrace.outbox_relay`) == 2 }, "a relay without shards is visible")
	settled(t, db)
	eventually(t, func() bool { return running.Stats().Takeovers == 64 }, "takeovers are not counted")
	require.True(t, testkit.Scan[bool](t, db, `select millrace.clock() > lease_until from millrace.outbox_relay where name = 'crashed'`))
}

// A shard that could not be given back must not stay with a relay that no longer reads it.
func TestAHandOverThatFailsIsMadeUpFor(t *testing.T) {
	db := testkit.Migrated(t)
	wire := &sendQueues{}
	log := &testkit.Log{}
	runLogged(t, db, wire, newConfig(short()), log)
	sharing(t, db, 64)
	testkit.Exec(t, db, `create table refusing as select true as now`)
	testkit.Exec(t, db, `create function refuse() returns trigger language plpgsql as $$ begin
		if new.relay_id is null and (select now from refusing) then raise exception 'not now'; end if; return new; end $$`)
	testkit.Exec(t, db, `create trigger refuse before update on millrace.outbox_shard for each row execute function refuse()`)
	second := newForwarder(t, db, wire, newConfig(short()))
	ended := make(chan error, 1)
	go func() { ended <- second.Run(context.Background()) }()
	eventually(t, func() bool { return strings.Contains(log.String(), "not now") }, "no hand-over was tried")
	testkit.Exec(t, db, `update refusing set now = false`)
	sharing(t, db, 32, 32)
	publish(t, db, "orders", firstVersions(1, 300)...)
	settled(t, db)
	require.NoError(t, second.Close())
	require.NoError(t, <-ended)
}

// Relays that live keep their shards when the clock goes back under them.
func TestAClockThatGoesBackCostsLivingRelaysNothing(t *testing.T) {
	db := testkit.Migrated(t)
	wire := &sendQueues{}
	first, second := run(t, db, wire, short()), run(t, db, wire, short())
	sharing(t, db, 32, 32)
	before := testkit.Scan[int](t, db, `select sum(claim_version) from millrace.outbox_shard`)
	shiftClock(t, db, "-1 hour")
	eventually(t, func() bool {
		return testkit.Scan[bool](t, db, `select max(lease_until) < millrace.clock() + interval '2 s' from millrace.outbox_relay`)
	}, "leases are not rewritten")
	ends := time.NewTimer(2 * short().Lease)
	<-ends.C
	require.Equal(t, []int{32, 32}, shares(t, db))
	require.Equal(t, before, testkit.Scan[int](t, db, `select sum(claim_version) from millrace.outbox_shard`))
	require.Zero(t, first.Stats().Takeovers+second.Stats().Takeovers)
}

// A broker that does not answer must not block the database: no transaction stays open, no row locked.
func TestASilentPublisherHoldsNoTransactionAndNoLock(t *testing.T) {
	both(t, func(t *testing.T, publisher message.Publisher, wire *recorder) {
		db := testkit.Migrated(t)
		publish(t, db, "orders", orderEvent(1, 1), orderEvent(2, 1))
		reached, answer := make(chan struct{}), make(chan struct{})
		first := true
		wire.refuse = func(string, *message.Message) error {
			if first {
				first = false
				close(reached)
				<-answer
			}
			return nil
		}
		run(t, db, publisher, quick())
		<-reached
		began := time.Now()
		testkit.Never(t, func() bool {
			return testkit.Scan[int](t, db, `select count(*) from pg_stat_activity where datname = current_database() and pid <> pg_backend_pid()
				and (state like 'idle in transaction%' or xact_start < clock_timestamp() - interval '500 ms')`) > 0
		}, time.Second, 20*time.Millisecond)
		require.Greater(t, time.Since(began), 500*time.Millisecond)
		testkit.Exec(t, db, `begin; select from millrace.outbox for update nowait; select from millrace.outbox_receipt_batch for update nowait; rollback`)
		require.Equal(t, 2, pending(t, db))
		close(answer)
		settled(t, db)
	})
}

// When the clock goes back an hour, a lease written before lies an hour ahead. A relay that died just then must not keep its
// shards that long.
func TestAClockThatGoesBackDoesNotProlongTheLeaseOfADeadRelay(t *testing.T) {
	db := testkit.Migrated(t)
	const dead = `00000000-0000-0000-0000-000000000001`
	testkit.Exec(t, db, `insert into millrace.outbox_relay (relay_id, name, lease_ms, lease_until) values ($1, 'dead', 1500, millrace.clock() + interval '1500 ms')`, dead)
	testkit.Exec(t, db, `update millrace.outbox_shard set relay_id = $1, claim_id = $1, claim_version = 1`, dead)
	publish(t, db, "orders", orderEvent(1, 1))
	shiftClock(t, db, "-1 hour")

	wire := &sendQueues{}
	began := time.Now()
	f := run(t, db, wire, short())
	settled(t, db)
	require.EqualValues(t, 64, f.Stats().Takeovers)
	require.Greater(t, time.Since(began), short().Lease, "its owner had a whole lease to renew it")
}

// The publisher hangs until the lease expires, and another relay sends the events. The first relay settles nothing, waits
// for its results and starts again.
func TestRelayThatLostItsLeaseWithWorkInFlightSettlesNothing(t *testing.T) {
	testkit.AsInReadme(t)
	db := testkit.Migrated(t)
	for version := 1; version <= 40; version++ {
		publish(t, db, "orders", orderEvent(1, version), orderEvent(2, version))
	}
	wire := &sendQueues{}
	reached, proceed := make(chan struct{}), make(chan struct{})
	calls := 0
	hanging := &sendQueues{before: func([]*message.Message) {
		if calls++; calls == 2 {
			close(reached)
			<-proceed
		}
	}}
	hanging.forward = wire
	config := short()
	config.BatchSize, config.MaxInFlight = 10, 3
	first := run(t, db, hanging, config)
	<-reached
	testkit.Exec(t, db, `update millrace.outbox_relay set lease_until = millrace.clock() - interval '1 s'`)
	second := run(t, db, wire, config)
	settled(t, db)
	sent := first.Stats().Sent
	eventually(t, func() bool { return sent+second.Stats().Sent == 80 }, "receipts are not counted")
	require.Positive(t, second.Stats().Takeovers)
	close(proceed)

	// A read can be fenced before that batch arrives, so wait for both.
	eventually(t, func() bool { return wire.count() > 80 }, "the batch that hung is sent twice")
	eventually(t, func() bool { return first.Stats().Fenced > 0 }, "what came back late is refused")
	sharing(t, db, 1, 0)
	require.Equal(t, sent, first.Stats().Sent)
	require.Equal(testkit.Promise(t), 80, inOrder(t, &wire.recorder))
	require.Equal(testkit.Promise(t), 80, receipts(t, db))
	for version := 41; version <= 45; version++ {
		publish(t, db, "orders", orderEvent(1, version), orderEvent(2, version))
	}
	settled(t, db)
	require.Equal(testkit.Promise(t), 90, inOrder(t, &wire.recorder))
}
