//go:build gate

package pipeline_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/pipeline"
)

func TestAHandlerThatIgnoresACancelledStatementStopsOnlyItsKey(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		driver   string
		deadline time.Duration // of the statement
		config   handlers.ConsumerConfig
	}{
		"pgx":            {"pgx", 200 * time.Millisecond, handlers.ConsumerConfig{}},
		"lib/pq":         {"postgres", 200 * time.Millisecond, handlers.ConsumerConfig{}},
		"batch":          {"pgx", 200 * time.Millisecond, handlers.ConsumerConfig{Batch: 10}},
		"HandlerTimeout": {"pgx", time.Hour, handlers.ConsumerConfig{HandlerTimeout: time.Second}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			owner, dsn := testkit.MigratedDatabase(t)
			p, err := pipeline.New(testkit.Open(t, c.driver, dsn), pipeline.Config{
				Broker: pipeline.Postgres, Park: middleware.Park{MinDelay: time.Hour, MaxDelay: time.Hour},
			}, nil)
			require.NoError(t, err)
			job := handlers.Event[int]{Topic: "jobs", Type: "job"}
			require.NoError(t, p.Consume("shop", c.config, job.On(func(ctx context.Context, tx *sql.Tx, n int) error {
				if n == 0 {
					ctx, cancel := context.WithTimeout(ctx, c.deadline)
					defer cancel()
					_, _ = tx.ExecContext(ctx, "select pg_sleep(5)") // the fault under test
				}
				return nil
			})))
			testkit.Run(t, p)
			require.NoError(t, p.JoinTx(t.Context(), func(ctx context.Context, _ *sql.Tx) error {
				for n, key := range []string{"slow", "slow", "other"} {
					require.NoError(t, job.Publish(ctx, p.Outbox(), n, event.PartitionKey(key)))
				}
				return nil
			}))
			if c.config.HandlerTimeout > 0 { // the handler's own context has ended, and each round would end in the same way
				awaitStates(t, owner, "dead 1, done 2")
				require.Contains(t, testkit.Scan[string](t, owner, "select last_error from millrace.inbox where state = 'dead'"), "HandlerTimeout")
				return
			}
			awaitStates(t, owner, "blocked 1, done 1, parked 1")
			require.Contains(t, testkit.Scan[string](t, owner, "select last_error from millrace.inbox where state = 'parked'"), "cancelled statement")
		})
	}
}
