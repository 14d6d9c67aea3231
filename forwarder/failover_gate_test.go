//go:build gate

package forwarder_test

import (
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/internal/tools/service"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestCrashOfTheDatabaseLosesNothing(t *testing.T) {
	server := testkit.StartPostgres(t)
	db := testkit.Open(t, "postgres", server.DSN())
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{Shards: testkit.ManyShards}))
	wire := &sendQueues{}
	run(t, db, wire, quick())
	for version := 1; version <= 10; version++ {
		publish(t, db, "orders", orderEvent(1, version), orderEvent(2, version))
	}
	settled(t, db)
	anchor := testkit.Scan[string](t, db, `select distinct anchor from millrace.outbox_shard`)

	testkit.Kill(t, server.PID())
	testkit.RestartPostgres(t, server)
	back(t, db)
	for version := 11; version <= 20; version++ {
		publish(t, db, "orders", orderEvent(1, version), orderEvent(2, version))
	}
	settled(t, db)
	require.Equal(testkit.Promise(t), 40, inOrder(t, &wire.recorder))
	require.NotEqual(t, anchor, testkit.Scan[string](t, db, `select distinct anchor from millrace.outbox_shard`))
	require.Equal(t, 2, testkit.Scan[int](t, db, `select min(claim_version) from millrace.outbox_shard`), "shards are claimed anew")
}

// After a failover the address points to the new primary. The pool still has working connections to the old primary, which
// is read-only.
func TestRelayLeavesAServerThatHasBecomeReadOnly(t *testing.T) {
	old, promoted := testkit.StartPostgres(t), testkit.StartPostgres(t)
	address, through := testkit.NewProxy(t, old.DSN())
	db := testkit.Open(t, "postgres", through)
	db.SetMaxIdleConns(20)
	oldDB, newDB := testkit.Open(t, "postgres", old.DSN()), testkit.Open(t, "postgres", promoted.DSN())
	require.NoError(t, migrations.Up(t.Context(), oldDB, migrations.Config{Shards: testkit.ManyShards}))
	require.NoError(t, migrations.Up(t.Context(), newDB, migrations.Config{Shards: testkit.ManyShards}))
	publish(t, oldDB, "orders", orderEvent(1, 1))
	wire := &sendQueues{}
	run(t, db, wire, short())
	settled(t, oldDB)

	testkit.Exec(t, oldDB, `alter system set default_transaction_read_only = on`)
	testkit.Exec(t, oldDB, `select pg_reload_conf()`)
	address.Lead(t, promoted.DSN())
	publish(t, newDB, "orders", orderEvent(1, 2))
	settled(t, newDB)
	require.Equal(testkit.Promise(t), 2, inOrder(t, &wire.recorder))
}

// On a standby a snapshot does not list the transactions in progress: a frontier read there would skip them.
func TestRelayOnAHotStandbySendsNothing(t *testing.T) {
	primary := testkit.StartPostgres(t)
	db := testkit.Open(t, "postgres", primary.DSN())
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{Shards: testkit.ManyShards}))
	publish(t, db, "orders", orderEvent(1, 1))
	require.NoError(t, db.Close())
	require.NoError(t, primary.Stop())

	config := primary.Config()
	data := filepath.Join(config.StateDir, "postgres", "data")
	// Copy an existing file, so that the server's user owns the result.
	require.NoError(t, exec.Command("cp", "-a", filepath.Join(data, "PG_VERSION"), filepath.Join(data, "standby.signal")).Run())
	standby, err := service.StartPostgres(t.Context(), config)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, standby.Stop()) })
	db = testkit.Open(t, "postgres", standby.DSN())
	require.True(t, testkit.Scan[bool](t, db, `select pg_is_in_recovery()`))

	wire := &recorder{}
	f := newForwarder(t, db, wire, forwarder.Config{})
	sent, err := f.RunOnce(t.Context(), 10)
	require.ErrorContains(t, err, "register relay")
	require.Zero(t, sent)
	require.Empty(t, wire.ids())
	_, err = db.ExecContext(t.Context(), `select millrace.anchor()`)
	require.ErrorContains(t, err, "recovery is in progress", "no statement that compares the anchor works")
	require.Equal(t, 1, pending(t, db))
}
