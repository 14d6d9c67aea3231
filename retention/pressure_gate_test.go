//go:build gate

package retention_test

import (
	"encoding/binary"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/retention"
)

func TestOnlyALaggingStandbyStopsAPass(t *testing.T) {
	dsn := testkit.StartPostgres(t, "wal_level=logical", "max_wal_senders=4").DSN()
	r := &rig{t, testkit.Open(t, "postgres", dsn), dsn}
	require.NoError(t, migrations.Up(t.Context(), r.db, migrations.Config{Shards: testkit.ManyShards}))
	config := retention.Config{MaxReplicationLag: time.Millisecond}

	r.exec("create publication changes")
	r.exec("select pg_create_logical_replication_slot('changes', 'pgoutput')")
	r.lag("reader", "START_REPLICATION SLOT changes LOGICAL 0/0 (proto_version '1', publication_names 'changes')")
	r.clean(config)

	r.lag("standby", "START_REPLICATION PHYSICAL "+r.text("select pg_current_wal_flush_lsn()::text"))
	result, err := r.cleaner(config).Clean(t.Context())
	require.NoError(t, err)
	require.Contains(t, result.Stopped, "a replica is")
}

// lag begins to stream, and reports the same replayed position until the server shows a lag.
func (r *rig) lag(name, command string) {
	r.Helper()
	config, err := pgconn.ParseConfig(r.dsn)
	require.NoError(r, err)
	config.RuntimeParams["replication"], config.RuntimeParams["application_name"] = "database", name
	conn, err := pgconn.ConnectConfig(r.Context(), config)
	require.NoError(r, err)
	r.Cleanup(func() { _ = conn.Conn().Close() })
	conn.Frontend().Send(&pgproto3.Query{String: command})
	require.NoError(r, conn.Frontend().Flush())
	begun, err := conn.ReceiveMessage(r.Context())
	require.NoError(r, err)
	require.IsType(r, &pgproto3.CopyBothResponse{}, begun)

	r.exec("create table " + name + " (id int primary key); alter publication changes add table " + name)
	replayed := uint64(r.count("select (pg_current_wal_lsn() - '0/0')::bigint"))
	require.Eventually(r, func() bool {
		r.exec("insert into " + name + " select count(*) from " + name)
		// A standby status update: written and flushed positions, the replayed one, a time, and no wish for an answer.
		received := uint64(r.count("select (pg_current_wal_lsn() - '0/0')::bigint"))
		status := []byte{'r'}
		for _, field := range []uint64{received, received, replayed, 0} {
			status = binary.BigEndian.AppendUint64(status, field)
		}
		conn.Frontend().Send(&pgproto3.CopyData{Data: append(status, 0)})
		require.NoError(r, conn.Frontend().Flush())
		return r.count("select count(*) from pg_stat_replication where application_name = $1 and replay_lag > interval '10 ms'", name) == 1
	}, time.Minute, 20*time.Millisecond)
}
