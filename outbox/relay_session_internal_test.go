package outbox

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox/internal/engine"
	"github.com/millrace-go/millrace/outbox/internal/tables"
)

// silent is the way to a database that does not answer.
type silent struct{}

func (silent) Connect(ctx context.Context) (driver.Conn, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func (silent) Driver() driver.Driver { return nil }

func silentKeeper(t *testing.T, lease time.Duration) *keeper {
	t.Helper()
	db := sql.OpenDB(silent{})
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	r := tables.NewRegister(db, DefaultSchema, lease)
	r.RelayID = "this"
	return newKeeper(r, false)
}

// Other relays can take over once the lease ends. A relay that cannot renew its lease must stop before then.
func TestARelayWithoutAnswersStopsBeforeItsLeaseEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const lease = 30 * time.Second
		k := silentKeeper(t, lease)
		entered := time.Now()
		k.extend(entered)
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			k.run(t.Context())
		}()
		<-k.lease.Done()
		require.ErrorIs(t, context.Cause(k.lease), tables.ErrLeaseLost)
		require.Equal(t, 27*time.Second, time.Since(entered))
		<-ended
	})
}

// The database counts a lease from when it renews it, which is later than when it was asked.
func TestALeaseCountsFromBeforeItsRenewalWasSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := silentKeeper(t, 30*time.Second)
		began := time.Now()
		k.extend(began)
		sent := began.Add(10 * time.Second)
		time.AfterFunc(25*time.Second, func() { k.extend(sent) }) // so slow was the answer
		<-k.lease.Done()
		require.Equal(t, 37*time.Second, time.Since(began))
	})
}

func TestTheTimeARenewalTakesIsNotAddedToTheLease(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	r := enterRelay(t, db)
	k := newKeeper(r, false)
	defer k.expire(nil)
	k.extend(time.Now())
	barrier := testkit.Begin(t, db)
	testkit.Exec(t, barrier, `select pg_advisory_xact_lock(7)`)
	testkit.Exec(t, db, `create or replace function millrace.clock() returns timestamptz language plpgsql volatile as $$ begin
		perform pg_advisory_xact_lock_shared(7); return clock_timestamp(); end $$`)
	ended := make(chan error, 1)
	go func() { ended <- k.tick(context.Background()) }()
	testkit.AwaitLocks(t, db, 1)
	asked := time.Now() // at the latest
	require.NoError(t, barrier.Rollback())
	<-k.updates
	require.NoError(t, <-ended)
	require.False(t, k.deadline.After(asked.Add(r.Lease*9/10)), k.deadline.Sub(asked))
}

// A renewal's answer arrives after the lease has expired locally. It must not revive the lease, because the relay is
// already stopping.
func TestALeaseThatHasEndedStaysEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := silentKeeper(t, 30*time.Second)
		k.extend(time.Now())
		<-k.lease.Done()
		k.extend(time.Now())
		require.ErrorIs(t, context.Cause(k.lease), tables.ErrLeaseLost)
	})
}

// After the database's clock went back a lease may bind for hours. Its relay is dead when it has not renewed for one lease by this
// process's clock, and not before; a renewal starts that anew.
func TestALeaseFromAnEarlierClockBindsForOneLeaseOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := silentKeeper(t, time.Minute)
		seen := func(until string) {
			k.watch([]tables.RelayEntry{{ID: "other", Live: true, Ahead: true, Lease: 10_000, Until: until}, {ID: "this", Live: true, Ahead: true, Lease: 10_000, Until: until}})
		}
		pass := func(d time.Duration) { <-time.After(d) }
		seen("1")
		pass(10 * time.Second)
		seen("1")
		require.Empty(t, k.dead())
		seen("2")
		pass(10 * time.Second)
		require.Empty(t, k.dead(), "it renewed")
		pass(time.Millisecond)
		seen("2")
		require.Equal(t, []string{"other"}, k.dead())
		k.watch(nil)
		require.Empty(t, k.dead(), "its lease is an honest one again")
	})
}

// A lease that ran out is never renewed: its owner may have been replaced.
func TestALeaseThatHasEndedIsNotRenewed(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	r := enterRelay(t, db)
	_, err := r.Claim(t.Context(), uuid.NewString(), 1000, []string{})
	require.NoError(t, err)
	c, err := r.Renew(t.Context(), []string{})
	require.NoError(t, err)
	require.True(t, c.Renewed)
	require.Len(t, c.Mine, 64)
	testkit.Exec(t, db, `update millrace.outbox_relay set lease_until = millrace.clock() - interval '1 ms'`)
	c, err = r.Renew(t.Context(), []string{})
	require.NoError(t, err)
	require.False(t, c.Renewed)
	got, err := r.Claim(t.Context(), uuid.NewString(), 1000, []string{})
	require.NoError(t, err)
	require.Empty(t, got, "and claims nothing")

	k := newKeeper(r, false)
	k.extend(time.Now())
	require.ErrorIs(t, k.tick(t.Context()), tables.ErrLeaseLost)
	k.expire(nil)
}

// Nothing to do costs nothing: the loop sleeps until the next poll, sweep or store.
func TestARelayWithoutShardsOrWithoutRoomDoesNotSpin(t *testing.T) {
	config := SubscriberConfig{MaxUnsettled: 1}
	config.setDefaults()
	now := time.Now()
	later := statementState{at: now.Add(time.Hour)}
	sess := &session{sub: &Subscriber{config: config}, engine: engine.New(config.forEngine(), -1), parking: later, storing: later, sweeping: later}
	sess.step()
	require.Greater(t, sess.pause(), 100*time.Millisecond, "without shards")
	sess.engine.Adopt(engine.Claimed{Snapshot: "1:1:", Position: 0})
	p, ok := sess.engine.PlanRead()
	require.True(t, ok)
	sess.engine.Take(p, engine.ReadResult{Snapshot: "T1", Items: []*engine.Item{{EventID: "1", Topic: "orders", Position: 1, Size: 200}}})
	require.NotNil(t, sess.engine.NextBatch(now))
	sess.step()
	require.Greater(t, sess.pause(), 100*time.Millisecond, "without room")
	sess.phase, sess.storing.at = stopping, now.Add(-time.Hour)
	sess.step()
	require.Greater(t, sess.pause(), 100*time.Millisecond, "waiting for results")
}
