package inbox

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestASweepThatKeepsFailingIsLoggedOnce(t *testing.T) {
	t.Parallel()
	s, db := newSubscription(t)
	log := &testkit.Log{}
	s.logger = log
	testkit.Exec(t, db, "alter table millrace.inbox_key rename to elsewhere")
	s.sweep(t.Context())
	s.sweep(t.Context())
	require.Len(t, log.Errors("blocked without a cause.*inbox_key"), 1)

	testkit.Exec(t, db, "alter table millrace.elsewhere rename to inbox_key")
	s.sweep(t.Context())
	require.Len(t, log.Lines("works again"), 1)
}
