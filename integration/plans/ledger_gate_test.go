//go:build gate

package plans_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/ledger"
)

// A service's first reconciliation is planned for a small inbox, which a backlog fills while the statement runs.
func TestReconciliationDoesNotReadASmallInboxForEachEvent(t *testing.T) {
	t.Parallel()
	const events, handled = 1000, 200
	db, dsn := testkit.MigratedDatabase(t)
	topic := testkit.Topic(t, 1)
	testkit.Exec(t, db, "alter table millrace.inbox set (autovacuum_enabled = off); analyze millrace.inbox")
	testkit.Exec(t, db, "insert into millrace.outbox (event_id, topic) select md5(n::text), $1 from generate_series(1, $2::int) n", topic, events)
	testkit.Exec(t, db, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash)
		select 'billing', event_id, 'done', topic, '' from millrace.outbox limit $1`, handled)

	own := testkit.Open(t, "postgres", dsn)
	l, err := ledger.New(own, ledger.Config{Connection: kafka.Connection{Brokers: testkit.Kafka(t)}}, nil)
	require.NoError(t, err)
	report, err := l.Run(t.Context())
	require.NoError(t, err)
	require.EqualValues(t, handled, report.States["done"])
	require.NoError(t, own.Close()) // a session reports its counts when it ends

	counted := func(column string) int {
		return testkit.Scan[int](t, db, "select "+column+" from pg_stat_user_tables where relname = 'inbox'")
	}
	require.Eventually(t, func() bool { return counted("idx_scan + seq_scan") >= events }, time.Minute, 20*time.Millisecond)
	require.Less(t, counted("idx_tup_fetch + seq_tup_read"), 20*handled)
}
