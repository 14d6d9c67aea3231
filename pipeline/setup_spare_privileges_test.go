package pipeline_test

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/pipeline"
)

// leastPrivileges takes every privilege from ROLE that readiness does not ask of a relay and a plain consumer.
const leastPrivileges = `set local search_path = millrace;
revoke all on all functions in schema millrace from public, ROLE;
grant execute on function anchor, broker, clock, emptied, first_blocked, first_due, mark_event to ROLE;
revoke all on audit, external_effect, external_unknown, inbox_call, inbox_rate, inbox_route, inbox_suspect, inbox_stuck, outbox_timer, outbox_series,
	outbox_carrier, ledger_resend, ledger_run, inbox_lag, inbox_topic, inbox_consumer, retention_consumer, retention_control, replay, replay_event from ROLE;
revoke delete on inbox from ROLE;`

func TestAServiceWhoseEventsFlowIsReady(t *testing.T) {
	t.Parallel()
	for name, broker := range map[string]pipeline.Config{"kafka": {Brokers: testkit.Kafka(t)}, "postgres": {Broker: pipeline.Postgres}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			owner, dsn := testkit.MigratedDatabase(t)
			db := testkit.Open(t, "pgx", testkit.As(t, dsn, migrations.Relay, migrations.Consumer))
			config, topic, grants := broker, "orders", leastPrivileges
			if config.Broker == pipeline.Postgres {
				grants += "grant execute on function append_log, read_log, start_cursor, require_broker, require_anchor, log_end to ROLE"
			} else {
				topic = testkit.Topic(t, 1)
			}
			testkit.Exec(t, owner, strings.ReplaceAll(grants, "ROLE", testkit.Scan[string](t, db, "select current_user")))
			config.Retry, config.Park = middleware.Retry{MaxRetries: middleware.NoRetries}, middleware.Park{MaxRounds: 5, MinDelay: time.Millisecond}
			config.ReplayInterval, config.Batch = 20*time.Millisecond, 10
			log := watermill.NewCaptureLogger()
			p, err := pipeline.New(db, config, log)
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, p.Close()) })
			var failed atomic.Bool
			require.NoError(t, p.Handle(topic, topic, func(msg *message.Message) error {
				if msg.UUID == "dies" {
					return event.Permanent(errors.New("hopeless"))
				} else if msg.UUID == "parks" && !failed.Swap(true) {
					return errors.New("fails once")
				}
				return nil
			}))
			started(t.Context(), t, p)
			writer, err := pipeline.New(owner, broker, nil)
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, writer.Close()) })
			for _, id := range []string{"parks", "follows", "dies"} {
				require.NoError(t, writer.JoinTx(t.Context(), func(ctx context.Context, _ *sql.Tx) error {
					msg := message.NewMessageWithContext(ctx, id, nil)
					msg.Metadata = message.Metadata{event.IDKey: id, event.PartitionKeyKey: "one"}
					return writer.Outbox().Publish(topic, msg)
				}))
			}
			require.EventuallyWithT(t, func(c *assert.CollectT) {
				assert.Equal(c, "dead done done", testkit.Scan[string](t, owner, "select concat(string_agg(state, ' ' order by state)) from millrace.inbox"))
				assert.NoError(c, p.Health(t.Context()))
			}, patience, 20*time.Millisecond)
			lines := slices.DeleteFunc(log.Captured()[watermill.ErrorLogLevel], func(line watermill.CapturedMessage) bool {
				return !strings.Contains(line.Msg, "lacks a migration or a grant")
			})
			require.Len(t, lines, 1)
			require.Contains(t, lines[0].Msg, "events flow")
		})
	}
}

func TestMiddlewareNeedsTheRightToCountAParkedEventsDay(t *testing.T) {
	t.Parallel()
	for _, withMiddleware := range []bool{true, false} {
		owner, dsn := testkit.MigratedDatabase(t)
		db := testkit.Open(t, "pgx", testkit.As(t, dsn, migrations.Relay, migrations.Consumer))
		testkit.Exec(t, owner, "revoke all on millrace.inbox_call from "+testkit.Scan[string](t, db, "select current_user"))
		p, err := pipeline.New(db, pipeline.Config{Broker: pipeline.Postgres}, nil)
		require.NoError(t, err)
		subscriber, err := p.Subscriber("books")
		require.NoError(t, err)
		own := message.NewDefaultRouter(nil)
		if withMiddleware {
			own.AddMiddleware(p.Middleware)
		}
		own.AddConsumerHandler("books", "orders", subscriber, func(*message.Message) error { return nil })
		started(t.Context(), t, p)
		ended := make(chan error, 1)
		go func() { ended <- own.Run(t.Context()) }()
		require.EventuallyWithT(t, func(c *assert.CollectT) {
			if err := p.Health(t.Context()); withMiddleware {
				assert.ErrorContains(c, err, "inbox_call")
			} else {
				assert.NoError(c, err)
			}
		}, patience, 20*time.Millisecond)
		require.NoError(t, errors.Join(own.Close(), <-ended, p.Close()))
	}
}

func TestParkForNeedsPrivilegesOnTheRetryClock(t *testing.T) {
	t.Parallel()
	owner, dsn := testkit.MigratedDatabase(t)
	db := testkit.Open(t, "pgx", testkit.As(t, dsn, migrations.Relay, migrations.Consumer))
	testkit.Exec(t, owner, "revoke all on millrace.inbox_call from "+testkit.Scan[string](t, db, "select current_user"))
	p, err := pipeline.New(db, pipeline.Config{Broker: pipeline.Postgres, Park: forADay}, nil)
	require.NoError(t, err)
	require.NoError(t, p.Handle("books", "orders", func(*message.Message) error { return nil }))
	testkit.Run(t, p)
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		assert.ErrorContains(c, p.Health(t.Context()), "inbox_call")
	}, patience, 20*time.Millisecond)
}
