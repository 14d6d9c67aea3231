package postgres_test

import (
	"database/sql"
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestATxChangesOnlyItsOwnSettings(t *testing.T) {
	t.Parallel()
	db := testkit.DB(t)
	db.SetMaxOpenConns(1)
	testkit.Exec(t, db, `set statement_timeout = '1h'; set synchronous_commit = off; set jit = on;
		create table usual as select name, setting from pg_settings; set default_transaction_isolation = serializable`)
	const changed = `select coalesce(string_agg(name || '=' || s.setting, ' ' order by name), '')
		from pg_settings s join usual u using (name) where s.setting <> u.setting and name <> 'default_transaction_isolation'`
	for expected, described := range map[string]postgres.Tx{
		"": {},
		"idle_in_transaction_session_timeout=60000 lock_timeout=1":       {Idle: time.Minute, Lock: time.Microsecond},
		"statement_timeout=0 synchronous_commit=on":                      {Statement: postgres.NoLimit, Durable: true},
		"transaction_isolation=repeatable read transaction_read_only=on": {Snapshot: true, ReadOnly: true},
		"enable_bitmapscan=off enable_seqscan=off jit=off":               {Planning: postgres.IndexScans},
		"enable_sort=off jit=off max_parallel_workers_per_gather=0":      {Planning: postgres.Uncompiled | postgres.NoSort | postgres.NoWorkers},
	} {
		require.NoError(t, described.Run(t.Context(), db, func(tx *sql.Tx) error {
			require.Equal(t, expected, testkit.Scan[string](t, tx, changed))
			return nil
		}))
	}
}

func TestATxCommitsOnlyAfterASuccess(t *testing.T) {
	t.Parallel()
	db := testkit.DB(t)
	testkit.Exec(t, db, "create table kept (n int unique initially deferred)")
	insert := func(described postgres.Tx, n int, result error) error {
		return described.Run(t.Context(), db, func(tx *sql.Tx) error {
			testkit.Exec(t, tx, "insert into kept values ($1)", n)
			return result
		})
	}
	require.NoError(t, insert(postgres.Tx{}, 1, nil))
	require.Equal(t, postgres.UniqueViolation, postgres.State(insert(postgres.Tx{}, 1, nil)))
	require.ErrorIs(t, insert(postgres.Tx{}, 2, io.EOF), io.EOF)
	require.NoError(t, insert(postgres.Tx{Rollback: true}, 3, nil))
	require.Equal(t, []int{1}, testkit.Column[int](t, db, "table kept"))
}
