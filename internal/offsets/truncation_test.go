package offsets_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/offsets"
)

func TestARowFromBeforeALogLostItsEndVouchesForNothing(t *testing.T) {
	// startAt starts in a database that has read up to next, at a commit that follows an earlier start.
	startAt := func(earlier start, at, next int64, incarnation string) start {
		state, p := knows("a", next, 100), commit("a", at, "")
		signed := offsets.Commit{Database: "db", Made: at, Stored: at, TopicID: "a", Truncation: earlier.Truncation}
		state.Incarnation, p.Commit, p.Log.To = incarnation, offsets.ParseCommit(at, signed.Signature()), 2000
		return state.Start(p)
	}
	noticed := knows("a", 1010, 100).Start(commit("a", 1010, ""))
	require.True(t, noticed.PastEnd)

	rebalanced := startAt(noticed, 1010, 1010, "")
	require.EqualValues(t, 1010, rebalanced.At, "the database has run through")
	require.EqualValues(t, 1011, startAt(rebalanced, 1011, 1011, "restarted").At, "only the present log has had this offset")
	require.EqualValues(t, 1010, startAt(start{}, 1010, 1010, "restarted").At, "this log has lost nothing")

	for _, committed := range []int64{1005, 1010, 1500} {
		restored := startAt(rebalanced, committed, 1010, "restored")
		require.True(t, restored.Stale)
		require.EqualValues(t, 100, restored.At, "the purge mark")
		require.EqualValues(t, 1010, startAt(restored, 1010, 1010, "restored").At, "the log is read again only once")
	}
}

func TestASignatureKeepsItsOriginBesideATruncation(t *testing.T) {
	c := offsets.Commit{
		At: 9, Database: "db", Made: 9, TopicID: "b", Origin: offsets.Origin{TopicID: "a", Shift: -5}, Truncation: offsets.Truncation{End: 12, Incarnation: 7},
	}
	require.Equal(t, c, offsets.ParseCommit(c.At, c.Signature()))
}
