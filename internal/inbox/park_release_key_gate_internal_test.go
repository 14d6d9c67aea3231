//go:build gate

package inbox

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// waitingSQL blocks $2 events of each key in $1, but parks the one at the place $3.
const waitingSQL = `
	with keys as (insert into millrace.inbox_key (consumer, topic, key_hash) select 'c', 't', unnest($1::bytea[]) returning key_hash)
	insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, key_hash, sequence, due_at)
	select 'c', key_hash::text || '/' || n, case n when $3 then 'parked' else 'blocked' end, 't', '', '{}', key_hash, n, case n when $3 then now() end
	  from keys, generate_series(1, $2::int) n`

// tryRelease releases the key in a new session, and returns how many inbox rows that has read.
func tryRelease(t *testing.T, dsn, key string) (changed bool, read int) {
	t.Helper()
	db := testkit.Open(t, "postgres", dsn)
	store, err := NewStore(db, Config{})
	require.NoError(t, err)
	tx, err := db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	defer func() { require.NoError(t, tx.Rollback()) }()
	changed, err = store.releaseNext(t.Context(), tx, recordKey{"c", "t", []byte(key)}, false)
	require.NoError(t, err)
	require.NoError(t, tx.QueryRowContext(t.Context(), "select seq_tup_read + idx_tup_fetch from pg_stat_xact_user_tables where relname = 'inbox'").Scan(&read))
	return changed, read
}

func TestAReleaseReadsNoOtherKeys(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, "alter table millrace.inbox set (autovacuum_enabled = off)")
	testkit.Exec(t, db, waitingSQL, testkit.Scan[string](t, db, "select array_agg(md5(n::text))::text from generate_series(1, 3000) n"), 8, 1)
	testkit.Exec(t, db, waitingSQL, "{key}", 2, 0)

	changed, read := tryRelease(t, dsn, "key")
	require.True(t, changed)
	require.Less(t, read, 10)
}

func TestAReleaseFindsAParkedEventBehindBlockedOnes(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	for _, events := range []int{15, 16, 17} {
		for _, parked := range []int{0, events} {
			key := fmt.Sprint(events, "-", parked)
			testkit.Exec(t, db, waitingSQL, "{"+key+"}", events, parked)
			changed, _ := tryRelease(t, dsn, key)
			require.Equal(t, parked == 0, changed, key)
		}
	}
}
