package offsets_test

import (
	"fmt"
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

	interrupted := startAt(rebalanced, 900, 100, "restarted")
	require.EqualValues(t, 900, startAt(interrupted, 900, 900, "restarted").At, "a killed start had lowered the row already")

	for _, committed := range []int64{1005, 1010, 1500} {
		restored := startAt(rebalanced, committed, 1010, "restored")
		require.True(t, restored.Stale)
		require.EqualValues(t, 100, restored.At, "the purge mark")
		require.EqualValues(t, 1010, startAt(restored, 1010, 1010, "restored").At, "the log is read again only once")
	}
}

func TestAStaleRowOnlyMovesAStartBack(t *testing.T) {
	for name, c := range map[string]struct {
		committed, mark, first int64
		want                   start
	}{
		"a commit below the mark":      {600, 800, 0, start{At: 600}},
		"a commit below the log":       {600, 0, 700, start{At: 700, Lost: offsets.Range{From: 600, To: 700}}},
		"a row behind the commit":      {1500, 100, 0, start{At: 100, Restored: true}},
		"a row that equals the commit": {1010, 100, 0, start{At: 100}},
	} {
		t.Run(name, func(t *testing.T) {
			p := commit("a", c.committed, fmt.Sprintf("db at %d stored %[1]d began 0 topic a truncated 1010 in 7", c.committed))
			p.Log = &offsets.Range{From: c.first, To: 2000}

			got := knows("a", 1010, c.mark).Start(p)

			require.Equal(t, c.want, start{At: got.At, Lost: got.Lost, Restored: got.Restored, Repeats: got.Repeats})
			require.True(t, got.Stale)
			require.True(t, got.Changed, "the stale row is replaced")
		})
	}
}

func TestAStaleRowRepeatsNoRecordBelowAPurgeMark(t *testing.T) {
	for name, c := range map[string]struct {
		purges offsets.Purges
		want   int64
	}{
		"a mark past the end":     {offsets.Purges{{TopicID: "a", Below: 800}}, 600},
		"a mark without an id":    {offsets.Purges{{Below: 400}}, 400},
		"a mark of another topic": {offsets.Purges{{TopicID: "b", Below: 400}}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			state, p := knows("a", 1010, 0), commit("a", 600, "db at 600 stored 600 began 0 topic a truncated 1010 in 7")
			state.Purges, p.Log = c.purges, &offsets.Range{To: 600}
			require.Equal(t, c.want, state.Start(p).At)
		})
	}
}

func TestOnlyAnOffsetThatWasReadProvesATruncation(t *testing.T) {
	for name, c := range map[string]struct {
		state     offsets.State
		partition offsets.Partition
		end       int64
	}{
		"a row past the end":           {knows("a", 1010, 0), commit("a", 5000, ""), 1010},
		"an interrupted start":         {knows("a", 0, 0), commit("a", 1010, "db at 1010 stored 1010 began 0 topic a"), 1010},
		"a tool's commit past the end": {knows("a", 250, 0), commit("a", 5000, ""), 0},
		"a topic without an id":        {knows(zeros, 1010, 0), commit(zeros, 1010, ""), 0},
	} {
		t.Run(name, func(t *testing.T) {
			got := c.state.Start(c.partition)
			require.True(t, got.PastEnd)
			require.Equal(t, c.end, got.Truncation.End)
		})
	}
}

func TestASignatureKeepsItsOriginBesideATruncation(t *testing.T) {
	c := offsets.Commit{
		At: 9, Database: "db", Made: 9, TopicID: "b", Origin: offsets.Origin{TopicID: "a", Shift: -5}, Truncation: offsets.Truncation{End: 12, Incarnation: 7},
	}
	require.Equal(t, c, offsets.ParseCommit(c.At, c.Signature()))
}

func TestAStaleRowRepeatsNoRecordFromBeforeTheFirstStart(t *testing.T) {
	for name, c := range map[string]struct {
		began, mark int64
		want        start
	}{
		"no mark":                       {500, 0, start{At: 500}},
		"an earlier mark":               {500, 400, start{At: 500, Spared: span{To: 400}}},
		"a later mark":                  {500, 600, start{At: 600, Spared: span{To: 600}}},
		"a first start past the commit": {1010, 0, start{At: 1000}},
		"a row of an older program":     {none, 0, start{At: 0}},
	} {
		t.Run(name, func(t *testing.T) {
			state := knows("a", 1010, c.mark)
			state.Rows[0] = offsets.Row{TopicID: "a", Next: 1010, Began: c.began}

			got := state.Start(commit("a", 1000, "db at 1000 stored 1000 began 0 topic a truncated 1010 in 7"))

			require.Equal(t, c.want, start{At: got.At, Spared: got.Spared})
			require.True(t, got.Stale, "the operator is told")
		})
	}
}

func TestABackupFromBeforeAMoveIsReadAgainOnce(t *testing.T) {
	p := commit("b", 1000, "db at 1000 stored 1000 began 400 topic b truncated 1010 in 7")
	state := knows("a", 700, 400)
	restored := state.Start(p)
	require.EqualValues(t, 400, restored.At)

	state.Rows[0] = offsets.Row{TopicID: "b", Next: 1000, Began: restored.Beginning.Began, Recreated: true}
	p.Commit.Truncation = restored.Truncation
	require.EqualValues(t, 1000, state.Start(p).At, "a rebalance")
	state.Incarnation = "restarted"
	require.EqualValues(t, 400, state.Start(p).At, "the purged records stay unread, although the mark has the former id")
}

func TestALogThatHasLostItsEndIsReadAgainFromTheFirstStart(t *testing.T) {
	for name, c := range map[string]struct {
		stored, topicID   string
		began, mark, want int64
	}{
		"no mark":                    {"a", "a", 500, 0, 500},
		"an earlier mark":            {"a", "a", 500, 400, 500},
		"a later mark":               {"a", "a", 500, 600, 600},
		"a mark past the end":        {"a", "a", 500, 1005, 500},
		"a first start at the end":   {"a", "a", 1000, 0, 1000},
		"a first start past the end": {"a", "a", 1001, 0, 0},
		"a row of an older program":  {"a", "a", none, 0, 0},
		"a recreated topic":          {"a", "b", 500, 0, 0},
		"a topic without an id":      {zeros, zeros, 500, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			state := knows(c.stored, 1010, c.mark)
			state.Rows[0] = offsets.Row{TopicID: c.stored, Next: 1010, Began: c.began}
			require.Equal(t, c.want, state.Start(commit(c.topicID, 1010, "")).At)
		})
	}
}
