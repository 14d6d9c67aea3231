package measure_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/measure"
)

func TestMedian(t *testing.T) {
	require.Zero(t, measure.Median([]int{}))
	require.InDelta(t, 2, measure.Median([]float64{9, 1, 2}), 1e-9)
	require.InDelta(t, 2.5, measure.Median([]int{9, 1, 3, 2}), 1e-9)
}
