package erasure_test

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// classified returns the columns of each class in testdata/columns.txt.
func classified(t *testing.T) map[string][]string {
	t.Helper()
	content, err := os.ReadFile("testdata/columns.txt")
	require.NoError(t, err)
	classes := map[string][]string{}
	for line := range strings.Lines(string(content)) {
		if words := strings.Fields(line); len(words) > 0 && words[0] != "#" {
			require.Contains(t, []string{"erased", "name", "hash", "own", "general"}, words[0])
			for _, column := range words[2:] {
				classes[words[0]] = append(classes[words[0]], words[1]+"."+column)
			}
		}
	}
	return classes
}

func TestEveryColumnThatCanHoldTextIsClassified(t *testing.T) {
	t.Parallel()
	var known []string
	for _, columns := range classified(t) {
		known = append(known, columns...)
	}
	columns := strings.Fields(testkit.Scan[string](t, testkit.Migrated(t), `select string_agg(relname || '.' || attname, ' ')
		  from pg_class c
		  join pg_attribute a on attrelid = c.oid and attnum > 0 and not attisdropped
		  join pg_type y on y.oid = atttypid
		  join pg_type e on e.oid = case when y.typcategory = 'A' then y.typelem else y.oid end
		 where relnamespace = 'millrace'::regnamespace and relkind in ('r', 'p', 'm')
		   and e.typcategory not in ('B', 'D', 'N', 'T') and e.typname not in ('uuid', 'xid8', 'pg_lsn', 'pg_snapshot')`))
	without := func(all, some []string) []string {
		return slices.DeleteFunc(slices.Clone(all), func(column string) bool { return slices.Contains(some, column) })
	}
	require.Empty(t, without(columns, known), "can these hold a person's data? Decide in erasure/testdata/columns.txt")
	require.Empty(t, without(known, columns), "these columns do not exist")
}
