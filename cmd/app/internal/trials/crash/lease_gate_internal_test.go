//go:build gate

package crash

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/recording"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/lab"
)

// lateAppendSQL makes the first append outlast its relay's lease and still commit, as on a stalled server.
const lateAppendSQL = `
create sequence lab.appends;
create function lab.stall() returns trigger language plpgsql as $$
begin
  if nextval('lab.appends') = 1 then
    lock lab.outbox_relay in share mode;
    perform pg_sleep(60);
  end if;
  return null;
exception when query_canceled then
  return null;
end $$;
create trigger stall after insert on lab.outbox_log for each row execute function lab.stall()`

func TestALeaseThatRunsOutExplainsADuplicate(t *testing.T) {
	t.Parallel()
	s := postgresStage(t)
	testkit.Exec(t, s.db, lateAppendSQL)
	s.ask([]int{0})
	require.NoError(t, s.write(t.Context()))

	require.NoError(t, (&turn{stage: s}).handled(t.Context()))

	h, err := s.history(t.Context())
	require.NoError(t, err)
	require.Positive(t, recording.Count(h).WireDuplicates)
	require.Empty(t, lab.Judge(h))
	var result Result
	require.NoError(t, s.reportLeases(t.Context(), &result))
	require.Positive(t, result.LostLeases)
	require.Empty(t, result.Violations)
}
