package pipeline_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/pgxtx"
	"github.com/millrace-go/millrace/pipeline"
)

type hookTenantKey struct{}

func tenantForHook(next message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		msg.SetContext(context.WithValue(msg.Context(), hookTenantKey{}, msg.Metadata[event.TenantKey]))
		return next(msg)
	}
}

func TestATenantThatThePoolsHookRefusesStopsOnlyItsOwnEvents(t *testing.T) {
	t.Parallel()
	job := handlers.Event[int]{Topic: "jobs", Type: "job"}
	var handled atomic.Int64
	for name, route := range map[string]handlers.Route{
		"handler": job.On(func(context.Context, *sql.Tx, int) error { handled.Add(1); return nil }),
		"call":    handlers.Call(job, "step", func(context.Context, string, int) (struct{}, error) { handled.Add(1); return struct{}{}, nil }, nil),
	} {
		t.Run(name, func(t *testing.T) {
			handled.Store(0)
			owner, dsn := testkit.MigratedDatabase(t)
			config, err := pgxpool.ParseConfig(dsn + "&pool_max_conns=8")
			require.NoError(t, err)
			var reopened atomic.Bool
			config.PrepareConn = func(ctx context.Context, _ *pgx.Conn) (bool, error) {
				switch tenant := ctx.Value(hookTenantKey{}); {
				case tenant == "deleted":
					return true, event.Permanent(errors.New("the tenant is deleted"))
				case tenant == "closed" && !reopened.Load():
					return true, errors.New("the tenant is closed")
				}
				return true, nil
			}
			pool, err := pgxpool.NewWithConfig(context.Background(), config)
			require.NoError(t, err)
			t.Cleanup(pool.Close)
			db := pgxtx.OpenDB(pool)
			t.Cleanup(func() { require.NoError(t, db.Close()) })
			p, err := pipeline.New(db, pipeline.Config{
				Broker: pipeline.Postgres, ReplayInterval: 20 * time.Millisecond, Retry: middleware.Retry{MaxRetries: middleware.NoRetries},
				Park: middleware.Park{MaxRounds: 10_000, MinDelay: time.Millisecond, MaxDelay: 20 * time.Millisecond},
			}, nil)
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, p.Close()) })
			p.Router().AddMiddleware(tenantForHook)
			require.NoError(t, p.Consume("shop", handlers.ConsumerConfig{}, route))
			started(t.Context(), t, p)
			for n, tenant := range []string{"closed", "deleted", "open"} {
				require.NoError(t, p.JoinTx(t.Context(), func(ctx context.Context, _ *sql.Tx) error {
					return job.Publish(ctx, p.Outbox(), n, event.Tenant(tenant), event.WithID(tenant), event.PartitionKey(fmt.Sprint(n)))
				}))
			}
			await := func(states string) {
				t.Helper()
				require.Eventually(t, func() bool {
					return states == testkit.Scan[string](t, owner, `select coalesce(string_agg(event_id || ' ' || state, ', ' order by event_id), '')
						from millrace.inbox where state <> 'parked' or rounds >= 2`)
				}, patience, 10*time.Millisecond, states)
			}
			await("closed parked, deleted dead, open done")
			require.EqualValues(t, 1, handled.Load(), "no handler runs without its tenant")
			require.Contains(t, testkit.Scan[string](t, owner, "select last_error from millrace.inbox where event_id = 'closed'"), "the tenant is closed")
			reopened.Store(true)
			await("closed done, deleted dead, open done")
		})
	}
}
