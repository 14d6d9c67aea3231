package pipeline

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/kafka"
)

func TestHealthNamesALongRereadAndAForeignOffsetUntilTheyArePassed(t *testing.T) {
	var s standstills
	began := time.Now()
	check := func(after time.Duration, reread, foreign int64) error {
		return s.check("books", []kafka.PartitionStats{
			{Partition: 0, Start: 100, Reread: 50, Handled: reread},
			{Partition: 1, Start: 7, Foreign: true, Handled: foreign},
		}, began.Add(after))
	}
	require.NoError(t, check(0, 100, 7))
	require.NoError(t, check(14*time.Second, 110, 7))
	err := check(15*time.Second, 120, 7)
	require.ErrorContains(t, err, "30 offsets are left")
	require.ErrorContains(t, err, "another database")
	require.NoError(t, check(40*time.Second, 150, 8))
}

func TestAWaitForAnOpenTransactionIsHealthy(t *testing.T) {
	var s standstills
	began := time.Now()
	for lag, healthy := range map[int64]bool{20: true, 21: false} {
		stats := []kafka.PartitionStats{{Handled: lag, Lag: lag, BehindTransaction: 20}}
		require.NoError(t, s.check("books", stats, began))
		require.Equal(t, healthy, s.check("books", stats, began.Add(time.Minute)) == nil)
	}
}
