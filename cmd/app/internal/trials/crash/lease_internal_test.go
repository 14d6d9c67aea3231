package crash

import (
	"context"
	"io"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/lab"
	"github.com/millrace-go/millrace/outbox"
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
	db, dsn := testkit.Database(t)
	s, err := newStage(Config{DB: db, DatabaseURL: dsn, OnPostgres: true, WorkerLog: io.Discard}, "lab")
	require.NoError(t, err)
	defer func() { require.NoError(t, s.clear(t.Context())) }()
	require.NoError(t, s.set(t.Context(), true))
	testkit.Exec(t, db, lateAppendSQL)
	s.ask([]int{0})
	require.NoError(t, s.write(t.Context()))

	require.NoError(t, (&turn{stage: s}).handled(t.Context()))

	h, err := s.history(t.Context())
	require.NoError(t, err)
	require.Positive(t, lab.Count(h).WireDuplicates)
	require.Empty(t, lab.Judge(h))
}

func TestOnlyALostLeaseIsAFault(t *testing.T) {
	for cause, faults := range map[error]int{outbox.ErrLeaseLost: 1, context.Canceled: 0} {
		synctest.Test(t, func(t *testing.T) {
			s := &stage{}
			leases := leaseWatch{report: s.hear}
			ctx, end := context.WithCancelCause(t.Context())
			leases.watch(ctx)
			leases.watch(ctx)

			end(cause)

			synctest.Wait()
			require.Len(t, s.faults, faults, "%v", cause)
		})
	}
}
