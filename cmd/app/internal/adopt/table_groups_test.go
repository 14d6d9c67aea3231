package adopt_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// A row that Millrace cannot read stays in the imported table. The groups move apart if the old code of only one of them handles it.
const (
	writeOddRow = "insert into " + table + ` (uuid, payload, metadata, transaction_id)
		values ('odd', '{}', '{"_watermill_delayed_until": "soon"}', pg_current_xact_id())`
	handleOddRow = "update " + offsets + ` set (last_processed_transaction_id, offset_acked) = (select transaction_id, "offset" from ` + table +
		" where uuid = 'odd') where consumer_group = $1"
)

func TestARollbackReturnsEventsAlsoToAGroupThatIsAhead(t *testing.T) {
	t.Parallel()
	s := importedAlone(t)
	s.exec(writeOddRow)
	s.exec(handleOddRow, "billing")
	s.run(0, rollingBack()...)
	require.Equal(testkit.Promise(t), "a b c", s.allUnreadBy("billing"))
	require.Equal(testkit.Promise(t), "odd a b c", s.allUnreadBy("audit"))
}

func TestAnUnreadableRowDoesNotPreventTheCopyForOneGroup(t *testing.T) {
	t.Parallel()
	s, copying := aboutToCopyForBilling(t)
	s.exec(copying)
	require.Equal(testkit.Promise(t), "a b c odd", s.allUnreadBy("billing"))
	require.Equal(testkit.Promise(t), "odd", s.allUnreadBy("audit"))
}

func TestTheCopyReachesAGroupThatIsBehind(t *testing.T) {
	t.Parallel()
	s, copying := aboutToCopyForBilling(t)
	s.exec(handleOddRow, "audit")
	s.exec(copying)
	require.Equal(testkit.Promise(t), "a b c odd", s.allUnreadBy("billing"))
	require.Empty(testkit.Promise(t), s.allUnreadBy("audit"))
}

func TestTheCopyForAGroupThatIsAheadWaitsForTheOthers(t *testing.T) {
	t.Parallel()
	s, copying := aboutToCopyForBilling(t)
	s.exec(handleOddRow, "billing")
	_, err := s.db.ExecContext(t.Context(), copying)
	require.ErrorContains(t, err, "let the old code handle them")
	require.Equal(testkit.Promise(t), "odd", s.allUnreadBy("audit"))

	s.exec(handleOddRow, "audit")
	s.exec(copying)
	require.Equal(testkit.Promise(t), "a b c", s.allUnreadBy("billing"))
	require.Empty(testkit.Promise(t), s.allUnreadBy("audit"))
}

func TestAGroupThatIsBehindWithNothingToReadSkipsTheCopy(t *testing.T) {
	t.Parallel()
	s, copying := aboutToCopyForBilling(t)
	s.exec(handleOddRow, "billing")
	s.exec("delete from " + table + " where uuid = 'odd'")
	s.exec(copying)
	require.Equal(testkit.Promise(t), "a b c", s.allUnreadBy("billing"))
	require.Empty(testkit.Promise(t), s.allUnreadBy("audit"))
}

func TestTheCopyWaitsForTheBatchOfAnOldSubscriber(t *testing.T) {
	t.Parallel()
	s, copying := aboutToCopyForBilling(t)
	batch, err := s.db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	_, err = batch.ExecContext(t.Context(), handleOddRow, "billing")
	require.NoError(t, err)

	copied := make(chan error, 1)
	go func() {
		_, err := s.db.ExecContext(t.Context(), copying)
		copied <- err
	}()
	s.awaitLockWait()
	require.NoError(t, batch.Commit())
	require.ErrorContains(t, <-copied, "let the old code handle them")
}

func TestTheCopyRefusesAGroupThatTheTableLacks(t *testing.T) {
	t.Parallel()
	s, copying := aboutToCopyForBilling(t)
	_, err := s.db.ExecContext(t.Context(), strings.ReplaceAll(copying, "'billing'", "'Billing'"))
	require.ErrorContains(t, err, "no group of that name")
	require.Equal(testkit.Promise(t), "3", s.value("count(*) from unfinished"))
}

func TestTheCopyReachesTheFirstGroupOfATable(t *testing.T) {
	t.Parallel()
	s, copying := aboutToCopyForBilling(t)
	s.exec("truncate " + table + ", " + offsets)
	s.exec(copying)
	s.exec("insert into " + offsets + " values ('billing', 0, '0')")
	require.Equal(testkit.Promise(t), "a b c", s.allUnreadBy("billing"))
}

// aboutToCopyForBilling returns a table with the row odd, and the statement that copies the events a, b and c for the group billing.
func aboutToCopyForBilling(t *testing.T) (s *shop, copying string) {
	t.Helper()
	s = importedAlone(t)
	s.exec(writeOddRow)
	s.consumeAlone(false, "count(*) = 3 from millrace.inbox", map[string]error{"audit": nil})
	lines := strings.Split(s.run(3, rollingBack()...).Problems[0], "\n")
	s.exec(lines[1])
	return s, lines[2]
}

// allUnreadBy returns the UUIDs that watermill-sql would give a group.
func (s *shop) allUnreadBy(group string) string {
	return s.value(`string_agg(uuid, ' ' order by transaction_id, "offset") from ` + table + ", " + offsets + ` where consumer_group = '` + group +
		`' and (transaction_id, "offset") > (last_processed_transaction_id, offset_acked)`)
}
