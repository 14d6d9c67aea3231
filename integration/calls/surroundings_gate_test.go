//go:build gate

package calls_test

import (
	"context"
	"database/sql"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pgxtx"
	"github.com/millrace-go/millrace/pipeline"
)

// Each key has events for a call, a handler and a slice handler in turn, and some calls fail once.
func TestMixedRoutesKeepTheOrder(t *testing.T) {
	const events = 72
	batch, limited := handlers.ConsumerConfig{Batch: 4}, oneIn(time.Millisecond)
	for name, c := range map[string]struct {
		config               handlers.ConsumerConfig
		keys                 int
		pooler, serializable bool
	}{
		"one key":            {config: batch, keys: 1},
		"pooler":             {config: limited, keys: 4, pooler: true},
		"serializable batch": {config: batch, keys: 4, serializable: true},
		"serializable limit": {config: limited, keys: 4, serializable: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db, dsn := testkit.MigratedDatabase(t)
			testkit.Exec(t, db, setup)
			if c.serializable {
				testkit.Exec(t, db, fmt.Sprintf("alter database %q set default_transaction_isolation = serializable", testkit.Scan[string](t, db, "select current_database()")))
			}
			if c.pooler {
				dsn = testkit.PgBouncer(t, dsn)
			}
			service, err := pipeline.Open(t.Context(), dsn, pipeline.Config{Brokers: testkit.Kafka(t), ReplayInterval: 20 * time.Millisecond}, watermill.NopLogger{})
			require.NoError(t, err)
			p := &provider{answer: func(ctx context.Context, i invoice, try int) error {
				_, err := pgxtx.FromContext(ctx)
				assert.Error(t, err, "the call has a transaction")
				if try == 1 && (i.ID == "36" || i.ID == "51") {
					return event.RetryAfter(errDown, 100*time.Millisecond)
				}
				return nil
			}}
			types, routes := mixedRoutes(testkit.Topic(t, 1), p)
			require.NoError(t, service.Consume(testkit.Group(t), c.config, routes...))
			require.NoError(t, service.JoinTx(t.Context(), func(ctx context.Context, _ *sql.Tx) error {
				for n := range events {
					require.NoError(t, types[n%len(types)].Publish(ctx, service.Outbox(), invoice{strconv.Itoa(n), strconv.Itoa(n % c.keys)}))
				}
				return nil
			}))
			testkit.Run(t, service)

			(&system{t: t, db: db}).await("millrace.inbox where state = 'done'", events)
			assert.Len(t, p.seen(), events/len(types)+2)
			assert.Len(testkit.Promise(t), paid(t, db), events)
			for key := range c.keys {
				assert.IsIncreasing(testkit.Promise(t), testkit.Column[int](t, db, "select invoice::int from paid where invoice::int % $1 = $2 order by n", c.keys, key))
			}
		})
	}
}

func mixedRoutes(topic string, p *provider) (types [3]handlers.Event[invoice], routes []handlers.Route) {
	for n := range types {
		types[n] = invoiced
		types[n].Topic, types[n].Type = topic, fmt.Sprint("type", n)
	}
	return types, []handlers.Route{
		handlers.Call(types[0], "charge", p.charge, func(ctx context.Context, _ *sql.Tx, i invoice, _ string) error {
			tx, err := pgxtx.FromContext(ctx)
			if err == nil {
				_, err = tx.Exec(ctx, "insert into paid (invoice) values ($1)", i.ID)
			}
			return err
		}),
		types[1].On(func(ctx context.Context, tx *sql.Tx, i invoice) error { return book(ctx, tx, i, "") }),
		types[2].OnSlice(func(ctx context.Context, tx *sql.Tx, items []handlers.Item[invoice]) error {
			for _, item := range items {
				if err := book(ctx, tx, item.Value, ""); err != nil {
					return err
				}
			}
			return nil
		}),
	}
}
