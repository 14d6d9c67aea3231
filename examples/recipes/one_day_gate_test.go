//go:build gate

package recipes_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/examples/recipes"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

func TestOneDayIsKeptOnEachBroker(t *testing.T) {
	t.Parallel()
	for _, broker := range []string{"Kafka", "PostgreSQL"} {
		t.Run(broker, func(t *testing.T) {
			t.Parallel()
			db, dsn := testkit.MigratedDatabase(t)
			testkit.Exec(t, db, "alter table millrace.outbox alter created_at set default millrace.clock()")
			config, ordered := pipeline.Config{Broker: pipeline.Postgres}, handlers.Event[string]{Topic: "orders", Type: "ordered"}
			if broker == "Kafka" {
				config, ordered.Topic = pipeline.Config{Brokers: testkit.Kafka(t)}, testkit.Topic(t, 1)
				testkit.AlterTopic(t, config.Brokers, ordered.Topic, "retention.ms", "64800000")
			}
			recipes.KeepOneDay(&config)
			config.Upkeep.Interval, config.Upkeep.Retention.Interval = 300*time.Millisecond, 300*time.Millisecond
			consumer := testkit.Group(t)

			// One event is written in each of these hours. The service is stopped while the clock moves.
			for _, step := range []struct{ hour, kept string }{{"-25", "1 1 1"}, {"-23", "2 2 2"}, {"0", "2 2 2"}} {
				testkit.Exec(t, db, "create or replace function millrace.clock() returns timestamptz language sql as "+
					"$$select clock_timestamp() + interval '"+step.hour+" hours'$$")
				p, err := pipeline.Open(t.Context(), dsn, config, nil)
				require.NoError(t, err)
				mail := func(context.Context, string, string) (string, error) { return "accepted", nil }
				require.NoError(t, p.Consume(consumer, handlers.ConsumerConfig{}, handlers.Call(ordered, "mail", mail, nil)))
				stop := testkit.Run(t, p)
				require.NoError(t, p.JoinTx(t.Context(), func(ctx context.Context, _ *sql.Tx) error { return ordered.Publish(ctx, p.Outbox(), step.hour) }))
				require.EventuallyWithT(t, func(c *assert.CollectT) {
					assert.Equal(c, step.kept, testkit.Scan[string](t, db, `select concat_ws(' ', (select count(*) from millrace.outbox), count(*), (select count(*) from millrace.external_effect),
						case when max(created_at) < millrace.clock() - interval '1 hour' then 'and the newest is missing' end) from millrace.inbox`))
				}, 2*time.Minute, 50*time.Millisecond, "events, inbox rows and calls")
				stop()
			}
		})
	}
}
