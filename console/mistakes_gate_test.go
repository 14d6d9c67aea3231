//go:build gate

package console_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestACorrectionDoesNotTakeTheWritersNextVersionUnasked(t *testing.T) {
	t.Parallel()
	s := newSite(t, 10)
	const path = "dlq-correct?consumer=billing&event=e00000010"
	require.Regexp(t, `(?s)order/00000010 sets its own versions.*name="version" value=""`, s.get(path))
	s.expect(http.StatusConflict, path, "confirm=1&reason=why&payload={}")

	s.exec("insert into millrace.aggregate_version values ('order', '00000010', 1)")
	require.Contains(t, s.get(path), `name="version" value="next"`)
	require.NotContains(t, s.get(path), "its own versions")
}
