package inbox

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// If the planner could join, and its statistics lacked the blocked keys, it would read all those keys once for each event.
func TestABatchLooksUpEachKeyByItself(t *testing.T) {
	t.Parallel()
	array := func(element string) string { return "{" + strings.Repeat(element+",", 46) + element + "}" }
	ones := array("1")
	plan := testkit.Scan[string](t, testkit.Migrated(t), "explain (format json) "+postgres.Statement(markBatchSQL, postgres.DefaultSchema),
		"1s", "1s", "billing", ones, ones, ones, ones, ones, array("-infinity"), ones, ones, 1000, true)
	require.Contains(t, plan, `"Parent Relationship": "SubPlan"`)
	require.Regexp(t, `"Index Cond": .*key_hash = e.key_hash`, plan)
}
