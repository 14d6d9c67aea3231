//go:build gate

package migrations_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestRenewingTransactionIDsNeedsNoMemoryForEachEvent(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, xid) select n, 'orders', '1000000000' from generate_series(1, 20000) n;
		create table memory (bytes numeric);
		create function note_memory() returns trigger language plpgsql as $$ begin
			insert into public.memory select sum(total_bytes) from pg_backend_memory_contexts where name = 'ExecutorState'; return null; end $$;
		create trigger note_memory after update on millrace.outbox execute function note_memory()`)
	require.Equal(t, 20000, testkit.Scan[int](t, db, "select millrace.renew_transaction_ids()"))
	require.Less(t, testkit.Scan[int](t, db, "select bytes from memory"), 8<<20)
}
