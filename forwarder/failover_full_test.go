//go:build full

package forwarder_test

import (
	"bytes"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

// A promoted replica lacks the last transactions of its primary. It reuses their ids and positions, which the relay has already
// read.
func TestAPromotedReplicaWithoutThePrimarysEndIsRelayedWhole(t *testing.T) {
	server := testkit.StartPostgres(t)
	db := testkit.Open(t, "postgres", server.DSN())
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{Shards: testkit.ManyShards}))
	wire := &sendQueues{}
	run(t, db, wire, quick())
	for version := 1; version <= 10; version++ {
		publish(t, db, "orders", orderEvent(1, version), orderEvent(2, version))
	}
	settled(t, db)

	// The replica has everything up to here.
	require.NoError(t, server.Stop())
	primary := filepath.Join(server.Config().StateDir, "postgres", "data")
	replica := filepath.Join(server.Config().StateDir, "replica")
	copied, err := exec.CommandContext(t.Context(), "cp", "-a", primary, replica).CombinedOutput()
	require.NoError(t, err, string(copied))
	server = testkit.RestartPostgres(t, server)
	back(t, db)
	for version := 11; version <= 15; version++ {
		publish(t, db, "orders", orderEvent(1, version))
	}
	settled(t, db)
	other := testkit.Scan[int](t, db, `select n from generate_series(3, 5000) n
		where mod(hashtextextended(n::text, 0) & 9223372036854775807, 64) = (select distinct shard from millrace.outbox where aggregate_id = '1') limit 1`)
	const (
		position = `select position from millrace.outbox where aggregate_id = $1 and aggregate_version = $2`
		xid      = `select xid::text::bigint from millrace.outbox where aggregate_id = $1 and aggregate_version = $2`
	)
	lostPosition, lostXID := testkit.Scan[int64](t, db, position, "1", 15), testkit.Scan[int64](t, db, xid, "1", 15)

	testkit.Kill(t, server.PID())
	require.NoError(t, server.Stop())
	require.NoError(t, os.RemoveAll(primary))
	require.NoError(t, os.Rename(replica, primary))
	require.NoError(t, os.WriteFile(filepath.Join(primary, "standby.signal"), nil, 0o644))
	testkit.RestartPostgres(t, server)
	back(t, db)
	require.True(t, testkit.Scan[bool](t, db, `select pg_is_in_recovery()`))
	require.True(t, testkit.Scan[bool](t, db, `select pg_promote()`))
	for version := 1; version <= 30; version++ {
		publish(t, db, "orders", orderEvent(other, version))
	}
	settled(t, db)
	require.LessOrEqual(t, testkit.Scan[int64](t, db, position, fmt.Sprint(other), 1), lostPosition, "positions are given out again")
	require.LessOrEqual(t, testkit.Scan[int64](t, db, xid, fmt.Sprint(other), 1), lostXID, "transaction ids are given out again")
	require.Equal(testkit.Promise(t), 50, receipts(t, db))
	require.Equal(testkit.Promise(t), 55, inOrder(t, &wire.recorder), "all of both, the end that the replica never had among it")
}

// restoredDump dumps a database and loads it into a new server. The machine's pg_dump may be newer than the servers.
func restoredDump(t *testing.T, dsn string) *sql.DB {
	t.Helper()
	dump := exec.Command(testkit.PostgresClient(t, "pg_dump"), dsn)
	dump.Stderr = t.Output()
	script, err := dump.Output()
	require.NoError(t, err)
	script = bytes.Replace(script, []byte("SET transaction_timeout = 0;"), nil, 1) // unknown before PostgreSQL 17

	fresh := testkit.StartPostgres(t).DSN()
	load := exec.Command(testkit.PostgresClient(t, "psql"), "--no-psqlrc", "--quiet", "--set=ON_ERROR_STOP=1", fresh)
	load.Stdin = bytes.NewReader(script)
	out, err := load.CombinedOutput()
	require.NoError(t, err, "%s", out)
	return testkit.Open(t, "postgres", fresh)
}

// ageBy uses up transaction ids until the condition holds, 500 at least.
func ageBy(t *testing.T, db *sql.DB, condition string) {
	t.Helper()
	conn, err := db.Conn(t.Context())
	require.NoError(t, err)
	defer conn.Close()
	for _, statement := range []string{
		`set synchronous_commit = off`,
		`do $$ begin loop for n in 1..500 loop perform pg_current_xact_id(); commit; end loop; exit when ` + condition + `; end loop; end $$`,
		`reset synchronous_commit`,
	} {
		testkit.Exec(t, conn, statement)
	}
}

// A dump is restored into a fresh cluster, and writing continues. The cluster's transaction ids start far below the ids of
// the restored rows.
func TestRestoredDumpIsRelayedFromWhereItWas(t *testing.T) {
	db, dsn := testkit.MigratedDatabase(t)
	ageBy(t, db, `(select true)`) // so that the ids are those of no fresh cluster
	before := &sendQueues{}
	for version := 1; version <= 20; version++ {
		publish(t, db, "orders", orderEvent(1, version), orderEvent(2, version), orderEvent(3, version))
	}
	sent, err := newForwarder(t, db, before, newConfig(quick())).RunOnce(t.Context(), 100)
	require.NoError(t, err)
	require.Equal(t, 60, sent)
	for order := 11; order <= 60; order++ {
		publish(t, db, "orders", orderEvent(order, 1))
	}
	fresh := restoredDump(t, dsn)
	require.True(t, testkit.Scan[bool](t, fresh, `select bool_and(xid >= pg_snapshot_xmax(pg_current_snapshot())) from millrace.outbox`))
	after := &sendQueues{}
	config := quick()
	config.SweepInterval = instant
	f := run(t, fresh, after, config)
	for order := 61; order <= 70; order++ {
		publish(t, fresh, "orders", orderEvent(order, 1))
	}
	settled(t, fresh)
	require.Len(testkit.Promise(t), after.ids(), 60, "50 of the backlog and 10 new ones; what has a receipt is not sent again")
	require.Equal(testkit.Promise(t), 60, inOrder(t, &after.recorder))

	// The restored rows must not be sent again when the cluster's transaction ids reach theirs.
	ageBy(t, fresh, `(select bool_and(xid < pg_snapshot_xmin(pg_current_snapshot())) from millrace.outbox)`)
	publish(t, fresh, "orders", orderEvent(70, 2))
	settled(t, fresh)
	require.Len(testkit.Promise(t), after.ids(), 61)
	require.Zero(t, f.Stats().Late)
	require.Zero(t, f.Stats().Swept)
}

// The dump has a held topic, a quarantined event with followers, and a scheduled event. The restored cluster keeps these
// states. No event is sent early, and in the end all are sent in order.
func TestRestoredDumpKeepsLanesAndParkedEvents(t *testing.T) {
	db, dsn := testkit.MigratedDatabase(t)
	ageBy(t, db, `(select true)`)
	publish(t, db, "missing", versions(1, 1, 20)...)
	publish(t, db, "orders", versions(2, 1, 20)...)
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, deliver_at) values ('scheduled', 'orders', millrace.clock() + interval '1 h')`)
	refused := func(topic string, msg *message.Message) error {
		return errors.Join(without("missing")(topic, msg), refusing("order-2-5")(topic, msg))
	}
	before := &sendQueues{}
	before.set(refused)
	config := quick()
	config.MaxAttempts, config.SweepInterval = 1, instant
	f := run(t, db, before, config)
	eventually(t, func() bool { return lanesHeld(t, db, "missing", "unavailable") == 64 }, "it is not held")
	eventually(t, func() bool { return parkedRows(t, db, "blocked") == 15 }, "followers are not parked")
	isParked(t, db, "scheduled", "scheduled")
	stop(t, f)
	fresh := restoredDump(t, dsn)
	after := &sendQueues{}
	after.set(refused)
	run(t, fresh, after, config)
	publish(t, fresh, "orders", orderEvent(2, 21), orderEvent(3, 1))
	publish(t, fresh, "missing", orderEvent(1, 21))
	eventually(t, func() bool { return parkedRows(t, fresh, "blocked") == 16 }, "a new event passes those behind the quarantined one")
	eventually(t, func() bool { return len(wireOf(&after.recorder, "3")) == 1 }, "others wait")
	require.Equal(t, []string{"order-3-1"}, after.ids())

	after.set(nil)
	changes, err := operator(t, fresh).Retry(t.Context(), of("order-2-5"))
	done(t, changes, err)
	testkit.Exec(t, fresh, `update millrace.outbox_parked set due_at = millrace.clock() where event_id = 'scheduled'`)
	settled(t, fresh)
	require.Equal(t, []string{"order-2-1", "order-2-2", "order-2-3", "order-2-4"}, wireOf(&before.recorder, "2"))
	want := []string{}
	for version := 5; version <= 21; version++ {
		want = append(want, fmt.Sprint("order-2-", version))
	}
	require.Equal(testkit.Promise(t), want, wireOf(&after.recorder, "2"))
	allInOrder(t, &after.recorder, 1, 21)
	require.Contains(testkit.Promise(t), after.ids(), "scheduled")
	once(t, &after.recorder)
	cleared(t, fresh)
}
