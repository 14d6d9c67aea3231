package tables

import (
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestReceiptsAreWrittenOnceWhereverTheDirectConnectionLeads(t *testing.T) {
	t.Parallel()
	_, elsewhere := testkit.MigratedDatabase(t)
	for name, c := range map[string]struct {
		address, setting string
		plans            int // executions of a kept plan that have written receipts
	}{
		"to the database":     {plans: 1},
		"to another database": {address: elsewhere},
		"to a reader":         {setting: "set default_transaction_read_only = on"},
	} {
		t.Run(name, func(t *testing.T) {
			db, dsn := testkit.MigratedDatabase(t)
			if c.address != "" {
				dsn = c.address
			}
			own := NewDirect(dsn, nil)
			defer own.Close()
			testkit.Exec(t, own.db, c.setting)
			insertEvents(t, db, 20)
			r := enterRelay(t, db)
			acked := items(t, db, claimAll(t, r))

			mine, err := NewProgressStore(db, own, postgres.DefaultSchema, r.Anchor).Receipts(t.Context(), acked)
			require.NoError(t, err)
			for _, i := range acked {
				require.True(t, mine[i.Event.Shard])
			}
			require.Equal(t, 20, receiptCount(t, db))
			if c.plans > 0 {
				require.Equal(t, c.plans, testkit.Scan[int](t, own.db, "select generic_plans from pg_prepared_statements where statement like '%as intact%'"))
			}
		})
	}
}

func TestReceiptsAreWrittenOnceIfTheDirectConnectionLosesTheAnswer(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	var deaf atomic.Bool
	own := NewDirect(testkit.Listen(t, dsn, func(client net.Conn, address string) {
		defer client.Close()
		server, err := net.Dial("tcp", address)
		if err != nil {
			return
		}
		go func() {
			defer server.Close()
			_, _ = io.Copy(server, client) // it ends with the client
		}()
		for answer := make([]byte, 1<<16); ; {
			n, err := server.Read(answer)
			if err != nil || deaf.Swap(false) {
				return
			}
			if _, err := client.Write(answer[:n]); err != nil {
				return
			}
		}
	}), nil)
	defer own.Close()
	insertEvents(t, db, 20)
	r := enterRelay(t, db)
	acked := items(t, db, claimAll(t, r))
	progress := NewProgressStore(db, own, postgres.DefaultSchema, r.Anchor)
	_, err := own.statement(t.Context(), progress.settle) //nolint:sqlclosecheck // kept until the connection closes
	require.NoError(t, err)

	deaf.Store(true)
	_, err = progress.Receipts(t.Context(), acked)
	require.NoError(t, err)
	require.False(t, deaf.Load(), "an answer was lost")
	require.Equal(t, 20, receiptCount(t, db))
}

func TestTheDirectConnectionIsOpenOnlyWhileEventsFlow(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	r := enterRelay(t, db)
	shards := claimAll(t, r)
	own := NewDirect(dsn+"&pool_max_conn_idle_time=1h", nil)
	defer own.Close()
	require.Equal(t, time.Hour, own.idleTime)
	openAfterRead := func(events int) bool {
		res, err := NewReader(db, own, postgres.DefaultSchema, r.Anchor).read(t.Context(), plan(shards, 100))
		require.NoError(t, err)
		require.Len(t, res.Items, events)
		return own.db.Stats().OpenConnections > 0
	}
	require.True(t, openAfterRead(0))

	require.True(t, own.idle.Reset(0), "the hour passes")
	testkit.Eventually(t, func() bool { return own.db.Stats().OpenConnections == 0 }, time.Minute, time.Millisecond)
	for range 3 {
		require.False(t, openAfterRead(0), "polls use the pool")
	}

	insertEvents(t, db, 1)
	require.False(t, openAfterRead(1))
	require.False(t, openAfterRead(1), "one read with events is no flow")
	require.True(t, openAfterRead(1))
	session := testkit.Scan[int](t, own.db, "select pg_backend_pid()")
	require.True(t, openAfterRead(1))
	require.Equal(t, session, testkit.Scan[int](t, own.db, "select pg_backend_pid()"))
	require.True(t, own.idle.Stop(), "it will rest again")
}

func TestTheDirectConnectionGetsUTF8FromAnyDatabase(t *testing.T) {
	t.Parallel()
	own := NewDirect(testkit.DSNWithEncoding(t, "LATIN1"), nil)
	defer own.Close()
	require.Equal(t, "é", testkit.Scan[string](t, own.db, "select chr(233)"))
}

func TestTheDirectConnectionKeepsItsPlansInEveryModeOfPGX(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	insertEvents(t, db, 10)
	r := enterRelay(t, db)
	shards := claimAll(t, r)
	for _, mode := range []string{"cache_statement", "cache_describe", "describe_exec", "exec", "simple_protocol"} {
		own := NewDirect(dsn+"&default_query_exec_mode="+mode, nil)
		res, err := NewReader(db, own, postgres.DefaultSchema, r.Anchor).read(t.Context(), plan(shards, 100))
		require.NoError(t, err)
		require.Len(t, res.Items, 10)
		require.Zero(t, own.again, "%s: the read has used the pool", mode)
		require.Positive(t, testkit.Scan[int](t, own.db, "select sum(generic_plans) from pg_prepared_statements where statement like '%record_send%'"), mode)
		own.Close()
	}
}
