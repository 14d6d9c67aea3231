package ledger_test

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/ledger"
)

// With one shard and a low rate, a bucket has a row for each event. To search it for each event would read the square of that.
func TestAPageReadsEachReceiptOnce(t *testing.T) {
	t.Parallel()
	testkit.AsInReadme(t)
	db := testkit.Migrated(t)
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, partition_key) select n::text, 'orders', 'key' from generate_series(1, 1500) n;
		insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version)
		select shard, position >> 10, array[position], '{0}', array[position], '{1}', 1 from millrace.outbox`)
	for file, arguments := range map[string]string{
		"../admin/sql/refill_scan.sql":                      `pg_current_snapshot()::text, -1, 0, 1500, 'orders', null, null, null, false, 'billing', null, null`,
		"../internal/reconciliation/successor/sql/page.sql": `'orders', 0, 0, 2000, 1500`,
	} {
		statement, err := os.ReadFile(file)
		require.NoError(t, err)
		conn, err := db.Conn(t.Context())
		require.NoError(t, err)
		_, err = conn.ExecContext(t.Context(), "begin; select "+postgres.Tx{Planning: ledger.PagePlanning}.Settings()+
			"; prepare page as "+postgres.Statement(string(statement), postgres.DefaultSchema))
		require.NoError(t, err)
		testkit.NoNodeLooksAtMore(t, conn, "execute page("+arguments+")", 3000, file)
		_, err = conn.ExecContext(t.Context(), "deallocate page; rollback")
		require.NoError(t, err)
		require.NoError(t, conn.Close())
	}
}
