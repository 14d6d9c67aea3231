//go:build gate

package inbox_test

import (
	"database/sql"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// A report or a dump keeps vacuum from removing the index entries of finished events. No event may read them all.
func TestUnderAnOldSnapshotAnEventSkipsTheFinishedOnes(t *testing.T) {
	t.Parallel()
	const finished, events = 3000, 200
	for name, keys := range map[string]int{"retries": finished + events, "followers": 1} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db, dsn := testkit.MigratedDatabase(t)
			db.SetMaxOpenConns(2)
			testkit.Exec(t, db, `with made as (
				insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, payload, headers, key_hash, sequence, due_at)
				select 'projection', n, case when n <= $1 then 'parked' else 'blocked' end, 'orders', '', ('body of ' || n)::bytea, '{}',
				       (n % $1)::text::bytea, n, case when n <= $1 then millrace.clock() end
				  from generate_series(1, $2::int) n returning *)
				insert into millrace.inbox_key (consumer, topic, key_hash) select consumer, topic, key_hash from made where state = 'parked'`, keys, finished+events)
			report, err := db.BeginTx(t.Context(), &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
			require.NoError(t, err)
			defer func() { require.NoError(t, report.Rollback()) }()
			testkit.Exec(t, report, "select from millrace.inbox_pause")
			testkit.Exec(t, db, fmt.Sprintf(`update millrace.inbox set state = 'done', due_at = null where sequence <= %[1]d;
				update millrace.inbox set state = 'parked', due_at = coalesce(due_at, millrace.clock()) where sequence = %[1]d + 1;
				delete from millrace.inbox_key k where key_hash not in (select key_hash from millrace.inbox where state = 'parked')`, finished))

			own := testkit.Open(t, "pgx", dsn+"&application_name=consumer")
			store, err := inbox.NewStore(own, inbox.Config{})
			require.NoError(t, err)
			subscriber, messages := subscribe(t, own, withoutPolls)
			began := time.Now()
			for range events {
				finish(t, store, messages)
			}
			keyRuns := 1 + int(time.Since(began).Seconds())
			require.NoError(t, subscriber.Close())
			require.NoError(t, own.Close()) // a session reports its counts when it ends
			require.Eventually(t, func() bool {
				return testkit.Scan[int](t, db, "select count(*) from pg_stat_activity where datname = current_database() and application_name = 'consumer'") == 0
			}, patience, tick)
			read := testkit.Scan[int](t, db, "select sum(idx_tup_read) from pg_stat_user_indexes where indexrelname in ('inbox_due_idx', 'inbox_key_idx')")
			require.Less(t, read, (10+keyRuns)*(finished+events), "only a start, and the first event of a key's run, may read them")
		})
	}
}
