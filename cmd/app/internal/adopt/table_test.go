package adopt_test

import (
	"database/sql"
	"testing"

	sql4 "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

const offsets = `"watermill_offsets_Shop.events"`

func TestImportWaitsForOpenWritersAndSkipsRowsSentMeanwhile(t *testing.T) {
	t.Parallel()
	s := newShop(t, queue)
	s.write(entry("sent"), entry("in-flight"), entry("a"))
	s.exec("update " + table + ` set acked = true where "offset" = 1`)
	open := s.begin()
	require.NoError(t, s.publish(open, entry("b")))
	testkit.Exec(t, open, "update "+table+` set acked = true where "offset" = 2`)

	require.Equal(t, 2, s.run(0, s.importing("--dry-run")...).Importable)
	require.Contains(t, s.run(6, s.importing("--wait", "0s", "--lock-timeout", "10ms")...).text, "idle in transaction")
	require.Empty(t, s.outbox())

	done := make(chan result, 1)
	go func() { done <- s.try(s.importing()...) }()
	s.awaitLockWait()
	require.NoError(t, open.Commit())
	r := <-done
	require.Equal(t, 2, r.Changed, r.text)
	s.write(entry("c"))
	require.Zero(t, s.run(0, s.importing()...).Changed)
	require.Equal(testkit.Promise(t), "a b c", s.outbox())
}

func TestOldForwarderWithAnEarlierSnapshotCannotReadMovedRows(t *testing.T) {
	t.Parallel()
	s := newShop(t, offsetV4)
	s.exec("insert into " + offsets + " values ('', 0, '0')")
	s.write(entry("a"))
	s.exec("update " + table + " set transaction_id = '1'") // older than every open transaction of other tests
	schema, acknowledged := s.adapters()
	read, err := schema.SelectQuery(sql4.SelectQueryParams{Topic: sqlTopic, OffsetsAdapter: acknowledged})
	require.NoError(t, err)
	tx, err := s.db.BeginTx(t.Context(), &sql.TxOptions{Isolation: schema.SubscribeIsolationLevel()})
	require.NoError(t, err)
	testkit.Exec(t, tx, "select 1")

	require.Equal(t, 1, s.run(0, s.importing()...).Changed)
	_, err = tx.Exec(read.Query, read.Args...)
	require.ErrorContains(t, err, "could not serialize")
}
