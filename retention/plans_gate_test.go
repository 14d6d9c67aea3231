//go:build gate

package retention_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/retention"
)

func TestNoPlanOfACleanerIsCompiledForWhichThatTakesLongerThanTheBatch(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.exec(`create function compiled() returns void language plpgsql as $$
		begin
		  if current_setting('jit')::boolean then raise 'a plan may be compiled'; end if;
		end $$`)
	r.exec(`create function refuse() returns trigger language plpgsql as 'begin perform compiled(); return old; end'`)
	r.exec(`create trigger refuse before delete on millrace.inbox for each row execute function refuse()`)
	r.written("old", 20, 30*day)
	r.sent("old%")
	r.consumed("projector", "old%", 30*day)
	r.reconciled()
	// Events are judged under this one.
	r.exec(`alter function millrace.anchor() rename to incarnation`)
	r.exec(`create function millrace.anchor() returns text language sql volatile as 'select compiled(); select millrace.incarnation()'`)
	planned, err := r.cleaner(retention.Config{}).PlanAsOf(t.Context(), time.Time{})
	require.NoError(t, err)
	require.EqualValues(t, 20, planned.Deleted["outbox"])
	require.EqualValues(t, 20, r.clean(retention.Config{}).Deleted["outbox"])
	require.EqualValues(t, 20, r.clean(retention.Config{}).Deleted["inbox"])
}
