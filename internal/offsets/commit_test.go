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
	f.Add(int64(-1), "")
	f.Fuzz(func(t *testing.T, at int64, metadata string) {
		c := offsets.ParseCommit(at, metadata)
		require.Equal(t, max(at, offsets.None), c.At)
		require.Equal(t, c.At, offsets.State{}.Resume(0, c), "without a database, every commit is trusted")
		if c.Signed() {
			require.Equal(t, c, offsets.ParseCommit(at, c.Signature()))
			require.GreaterOrEqual(t, offsets.State{Database: c.Database}.Resume(0, c), int64(0))
		}
	})
}
