package erasure_test

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/erasure"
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

func TestEveryColumnOfContentIsErasedAndOtherCustomersKeepTheirs(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	rows, err := os.ReadFile("testdata/content.sql")
	require.NoError(t, err)
	r.exec(strings.NewReplacer("{id}", "42", "{name}", secret).Replace(string(rows)))
	r.exec(strings.NewReplacer("{id}", "43", "{name}", other).Replace(string(rows)))
	content := classified(t)["erased"]
	require.ElementsMatch(t, content, r.holders(secret), "testdata/content.sql must fill every erased column")
	const others = "select string_agg(o::text, ' ' order by event_id) from millrace.outbox o where aggregate_id = '43'"
	before := r.text(others)

	planned := r.erase(erasure.Request{AggregateType: "customer", AggregateID: "42", Discard: true, DryRun: true})
	require.ElementsMatch(t, content, r.holders(secret))
	require.Equal(t, "0", r.text("select count(*) from millrace.audit where action = 'erase'"))

	report := r.erase(discarding(customer))
	require.Empty(t, r.holders(secret))
	require.ElementsMatch(t, content, r.holders(other))
	require.Equal(t, before, r.text(others))
	require.Equal(t, planned, report)
	require.Equal(t, "ann aggregate customer/42 request 7", r.text("select concat_ws(' ', actor, subject, reason) from millrace.audit where action = 'erase'"))

	for table, rows := range r.erase(customer).Erased {
		require.Zero(t, rows, "the second time, in %s", table)
	}
}
