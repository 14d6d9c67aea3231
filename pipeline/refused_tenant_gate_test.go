//go:build gate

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
	"github.com/stretchr/testify/assert"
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

// refusingPool has a hook that refuses the tenant "deleted" for ever, and the tenant "closed" until it is reopened.
func refusingPool(t *testing.T, reopened *atomic.Bool) (owner, db *sql.DB) {
	t.Helper()
	owner, dsn := testkit.MigratedDatabase(t)
	config, err := pgxpool.ParseConfig(dsn + "&pool_max_conns=8")
	require.NoError(t, err)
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
	db = pgxtx.OpenDB(pool)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	return owner, db
}

func TestEventsThatThePoolsHookRefusesWaitWithTheirKeys(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		maxRounds, keys int
		refused, later  string
	}{
		"without Park": {0, 100, "blocked 100, dead 1, done 1, parked 100", "dead 1, done 201"},
		"MaxRounds":    {1, 1, "dead 3, done 1", "dead 3, done 1"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var reopened atomic.Bool
			owner, db := refusingPool(t, &reopened)
			p, err := pipeline.New(db, pipeline.Config{
				Broker: pipeline.Postgres, ReplayInterval: 20 * time.Millisecond,
				Retry: middleware.Retry{InitialInterval: time.Hour, MaxInterval: time.Hour}, // a refusal must not wait for a retry
				Park:  middleware.Park{MaxRounds: c.maxRounds, MinDelay: 200 * time.Millisecond, MaxDelay: time.Second},
			}, nil)
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, p.Close()) })
			p.Router().AddMiddleware(tenantForHook)
			job := handlers.Event[int]{Topic: "jobs", Type: "job"}
			testkit.Exec(t, owner, "create table effect (id serial, n int)")
			require.NoError(t, p.Consume("shop", handlers.ConsumerConfig{}, job.On(func(ctx context.Context, tx *sql.Tx, n int) error {
				_, err := tx.ExecContext(ctx, "insert into effect (n) values ($1)", n)
				return err
			})))
			started(t.Context(), t, p)
			require.NoError(t, p.JoinTx(t.Context(), func(ctx context.Context, _ *sql.Tx) (err error) {
				for n := range 2 * c.keys {
					err = errors.Join(err, job.Publish(ctx, p.Outbox(), n, event.Tenant("closed"), event.PartitionKey(fmt.Sprint(n/2))))
				}
				for _, tenant := range []string{"deleted", "open"} {
					err = errors.Join(err, job.Publish(ctx, p.Outbox(), -2, event.Tenant(tenant), event.PartitionKey(tenant)))
				}
				return err
			}))
			awaitStates(t, owner, c.refused)
			reopened.Store(true)
			awaitStates(t, owner, c.later)
			require.Zero(testkit.Promise(t), testkit.Scan[int](t, owner, "select count(*) from effect a join effect b on a.n / 2 = b.n / 2 and a.n < b.n and a.id > b.id"))
		})
	}
}

// awaitStates waits until the inbox has these numbers of rows in each state.
func awaitStates(t *testing.T, db *sql.DB, states string) {
	t.Helper()
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		assert.Equal(c, states, testkit.Scan[string](t, db, `select concat(string_agg(state || ' ' || n, ', ' order by state))
			from (select state, count(*) n from millrace.inbox group by 1) s`))
	}, patience, 20*time.Millisecond)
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
			var reopened atomic.Bool
			owner, db := refusingPool(t, &reopened)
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
