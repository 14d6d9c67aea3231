//go:build gate

package erasure_test

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/erasure"
)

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
