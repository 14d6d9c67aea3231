package offsets_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/offsets"
)

func FuzzParseCommit(f *testing.F) {
	f.Add(int64(9), "began with partitions: 2; millrace database ab at 9 stored 7 began 3")
	f.Add(int64(9), "millrace database ab at 8 stored 7 began 3")
	f.Add(int64(9), "millrace database ab at 9 stored 7 began -3")
	f.Add(int64(9), "millrace database ab at 8 stored 7 began 3 topic cd from ef by -2")
	f.Add(int64(9), "millrace database ab at 8 stored 7 began 3 topic cd from ef")
	f.Add(int64(9), "millrace database ab at 9 stored 7 began 3 topic truncated 12 in 5")
	f.Add(int64(-1), "")
	f.Fuzz(func(t *testing.T, at int64, metadata string) {
		c := offsets.ParseCommit(at, metadata)
		require.Equal(t, max(at, offsets.None), c.At)
		if c.Database != "" {
			require.Equal(t, c, offsets.ParseCommit(at, c.Signature()))
		}
		if p := (offsets.Partition{TopicID: "cd", Commit: c}); at >= 0 {
			require.Equal(t, at, offsets.State{}.Start(p).At, "without a database, every commit is trusted")
			start := offsets.State{Database: c.Database, Rows: map[int32]offsets.Row{0: {TopicID: "ef", Next: 5}}}.Start(p)
			require.True(t, 0 <= start.At && start.At <= at, "a signature never leads past its commit")
		}
	})
}
