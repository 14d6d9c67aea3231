//go:build gate

package pipeline_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/pipeline"
)

func TestARepeatThatFindsItsEventWaitsForTheStandby(t *testing.T) {
	t.Parallel()
	dsn := testkit.StartPostgres(t, "synchronous_standby_names=absent", "synchronous_commit=local").DSN()
	db := testkit.Open(t, "postgres", dsn)
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{Shards: 1}))
	waiterAfter := func(earlier int, result <-chan error) int {
		const waiters = " from pg_stat_activity where wait_event = 'SyncRep' and pid <> $1"
		for tick := time.Tick(10 * time.Millisecond); ; <-tick { // Publish has a time limit
			require.Empty(testkit.Promise(t), result, "Publish has returned, and only the primary has the event")
			if pid := testkit.Scan[int](t, db, "select coalesce(min(pid), 0)"+waiters, earlier); pid != 0 {
				return pid
			}
		}
	}
	var want []string
	for _, driver := range []string{"pgx", "postgres"} {
		s := newSenderOn(t, testkit.Open(t, driver, dsn+"&synchronous_commit=off"), pipeline.Config{Broker: pipeline.Postgres})
		result := s.publishing(plain(t.Context(), driver, event.PartitionKeyKey, driver))
		first := waiterAfter(0, result)
		testkit.Exec(t, db, "select pg_terminate_backend($1)", first)
		testkit.Exec(t, db, "select pg_cancel_backend($1)", waiterAfter(first, result)) // in place of the standby's answer
		require.NoError(t, testkit.Receive(t, result))
		want = append(want, driver)
		require.Equal(testkit.Promise(t), want, s.payloads())
	}
}
