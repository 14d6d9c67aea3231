//go:build gate

package inbox_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestTheServerEndsTheStatementOfAKilledHandler(t *testing.T) {
	t.Parallel()
	for name, way := range map[string]struct {
		driver string
		batch  int
		pooler bool
	}{"lib/pq": {driver: "postgres"}, "pgx in a batch": {driver: "pgx", batch: 4}, "behind a pooler": {driver: "postgres", pooler: true}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db, dsn := testkit.MigratedDatabase(t)
			if way.pooler {
				dsn = testkit.PgBouncer(t, dsn)
			}
			network, dsn := testkit.NewProxy(t, dsn)
			store, err := inbox.NewStore(testkit.Open(t, way.driver, dsn), inbox.Config{})
			require.NoError(t, err)
			batch, err := inbox.NewBatch(store, inbox.BatchConfig{Size: way.batch, Limits: inbox.Limits{HandlerTimeout: time.Hour}})
			require.NoError(t, err)
			ended := make(chan struct{})
			var ran bool
			go func() {
				defer close(ended)
				_, _ = batch.Once(t.Context(), paid("e-1"), func(_ context.Context, tx *sql.Tx) error {
					if ran { // a batch repeats a failed handler
						return context.Canceled
					}
					ran = true
					_, err := tx.Exec("select pg_sleep(120)") // a killed process sends no request to cancel
					return err
				})
			}()
			sleeps := func() bool {
				return testkit.Scan[bool](t, db, "select exists (select from pg_stat_activity where datname = current_database() and wait_event = 'PgSleep')")
			}
			require.Eventually(t, sleeps, time.Minute, 10*time.Millisecond)
			network.Cut()
			require.Eventually(t, func() bool { return !sleeps() }, 30*time.Second, 50*time.Millisecond)
			testkit.Await(t, ended, time.Minute, "the handler does not end")
		})
	}
}
