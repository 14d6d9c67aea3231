package child_test

import (
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/child"
)

func TestFamilyCPUIsFinerThanTicks(t *testing.T) {
	first, second := child.FamilyCPU(os.Getpid()), child.FamilyCPU(os.Getpid())
	require.NotNil(t, first)
	require.NotNil(t, second)
	require.Greater(t, *second, *first)
	require.NotZero(t, (*second-*first)%time.Millisecond+*first%time.Millisecond)
	require.Nil(t, child.FamilyCPU(0))
}
