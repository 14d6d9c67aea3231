package cli

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAnEmptyFieldOfAPlanIsNamedWithItsLine(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "plan.yaml")
	require.NoError(t, os.WriteFile(file, []byte(`sources:
  - {name: a, aggregate_types: [], query: q}
targets:
  - {name: a, consumer: b, aggregate_type: c, query: q}
  - name: b
    consumer:
    query: ""
consumers:
  -
`), 0o600))
	_, err := readPlan(file)
	for _, want := range []string{
		"line 2: sources[0].aggregate_types", "line 6: targets[1].consumer", "line 5: targets[1].aggregate_type", "line 7: targets[1].query",
		"line 9: consumers[0].name",
	} {
		require.ErrorContains(t, err, want)
	}
	require.NotContains(t, err.Error(), "targets[0]")
}
