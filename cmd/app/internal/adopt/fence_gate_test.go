//go:build gate

package adopt_test

import (
	"database/sql"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// batchOfV2 counts the rows that a subscriber of watermill-sql v2 would send. Like that subscriber, it locks no row.
const batchOfV2 = `select count(*) from ` + table + ` where (transaction_id, "offset") >
	(select coalesce(max(last_processed_transaction_id::text), '0')::xid8, coalesce(max(offset_acked), 0) from ` + offsets + `)`

func TestAForwarderWithoutRowLocksSendsNoMovedRow(t *testing.T) {
	t.Parallel()
	for name, acknowledged := range map[string]bool{"in a batch": true, "before its first batch": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShop(t, offsetV3)
			s.write(entry("a"), entry("b"))
			begin := func(query string) *sql.Tx {
				tx, err := s.db.BeginTx(t.Context(), &sql.TxOptions{Isolation: sql.LevelSerializable})
				require.NoError(t, err)
				testkit.Exec(t, tx, query)
				return tx
			}
			if acknowledged {
				s.exec("insert into " + offsets + " values ('', 0, '0')")
			}
			batch, late, want := begin(batchOfV2), begin("select 1"), "a b"
			require.Contains(t, s.run(6, s.importing("--wait", "0s", "--lock-timeout", "10ms")...).text, "idle in transaction")
			if acknowledged {
				testkit.Exec(t, batch, "update "+offsets+` set (offset_acked, last_processed_transaction_id) = (select 1, transaction_id from `+table+" limit 1)")
				want = "b"
			}
			require.NoError(t, batch.Commit())
			before := s.value("string_agg(o::text, '') from " + offsets + " o")

			s.run(0, s.importing()...)
			require.Equal(testkit.Promise(t), want, s.outbox())
			again := testkit.Scan[int](t, late, batchOfV2)
			require.Zero(testkit.Promise(t), again)
			require.Equal(t, before, s.value("string_agg(o::text, '') from "+offsets+" o"))
		})
	}
}

func TestAViewOfTheOffsetsSurvivesTheImport(t *testing.T) {
	t.Parallel()
	s := newShop(t, offsetV3)
	s.write(entry("a"))
	s.exec("insert into " + offsets + " values ('', 0, '0'); create view progress as select * from " + offsets)
	require.Contains(t, s.run(0, s.importing()...).text, "v2, stop it first")
	require.Equal(t, "0", s.value("last_processed_transaction_id from progress"))
}
