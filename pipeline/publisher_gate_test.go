//go:build gate

package pipeline_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

func TestAPublishThatRunsOutOfTimeNamesTheLimitAndTheRemedy(t *testing.T) {
	t.Parallel()
	s := newSender(t, pipeline.Config{})
	testkit.Exec(t, testkit.Begin(t, s.db), "lock table millrace.outbox in share mode")
	starved := newSender(t, pipeline.Config{})
	starved.db.SetMaxOpenConns(1)
	testkit.Begin(t, starved.db)
	one, list := s.publishing(plain(t.Context(), "a")), s.publishing(numbered(t.Context(), "b", 101)...)
	require.ErrorContains(t, testkit.Receive(t, starved.publishing(plain(t.Context(), "c"))), "holds one, attach that with event.InTx")
	require.ErrorIs(t, testkit.Receive(t, one), outbox.ErrOutcomeUnknown)
	err := testkit.Receive(t, list)
	require.ErrorContains(t, err, "has 10s, and 101 messages took longer (publish fewer in each call")
	require.NotErrorIs(t, err, outbox.ErrOutcomeUnknown)
}

func TestPublisherWorksBehindAPooler(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	pooler := testkit.PgBouncer(t, dsn)
	var want []string
	for parameter, driver := range map[string]string{
		"": "postgres", "&binary_parameters=yes": "postgres", "&default_query_exec_mode=exec": "pgx",
		"&default_query_exec_mode=simple_protocol": "pgx", "&default_query_exec_mode=describe_exec": "pgx",
	} {
		s := newSenderOn(t, testkit.Open(t, driver, pooler+parameter), pipeline.Config{Broker: pipeline.Postgres})
		random, chosen := numbered(t.Context(), "random", 3), numbered(t.Context(), parameter, 4, event.IDKey)
		for _, list := range [][]*message.Message{random[:1], random[1:], chosen[:1], chosen[:1], chosen} {
			s.publish("orders", list...)
		}
		want = append(want, payloadsOf(append(random, chosen...))...)
		s.db = db
		require.Equal(testkit.Promise(t), want, s.payloads(), parameter)
	}
}

func TestEventsWithoutAKeyShareTheirTopicsShard(t *testing.T) {
	t.Parallel()
	for _, shards := range []int{3, 128} {
		t.Run(fmt.Sprint(shards), func(t *testing.T) {
			t.Parallel()
			db := testkit.DB(t)
			require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{Shards: shards}))
			s := newSenderOn(t, db, pipeline.Config{})
			for n := range 20 {
				s.publish(fmt.Sprint("topic-", n), plain(t.Context(), "a"), plain(t.Context(), "b"))
				s.publish(fmt.Sprint("topic-", n), plain(t.Context(), "c"))
			}
			assert.Equal(t, 20, testkit.Scan[int](t, db, "select count(distinct (topic, shard)) from millrace.outbox"))
			assert.Greater(t, testkit.Scan[int](t, db, "select count(distinct shard) from millrace.outbox"), 2)
		})
	}
}

func TestTheRoundTripsOfAPublishWithOneShard(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.Database(t)
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{Shards: 1}))
	var want []string
	for driver, perInsert := range map[string]int64{"pgx": 1, "postgres": 2} {
		s, w := newWiredSender(t, driver, dsn)
		trips := func(ctx context.Context, n int, keys ...string) (count int64) {
			for range 2 { // the first call prepares
				list, before := numbered(ctx, fmt.Sprint(len(want)), n, keys...), w.requests.Load()
				s.publish("orders", list...)
				want, count = append(want, payloadsOf(list)...), w.requests.Load()-before
			}
			return count
		}
		all := func(ctx context.Context) []int64 {
			return []int64{trips(ctx, 1), trips(ctx, 1, event.IDKey), trips(ctx, 100), trips(ctx, 100, event.IDKey)}
		}
		assert.Equal(t, []int64{perInsert, perInsert + 2, perInsert, perInsert + 2}, all(t.Context()), driver)
		tx := testkit.Begin(t, s.DB())
		assert.Equal(t, []int64{perInsert, perInsert, perInsert, perInsert}, all(event.ContextWithTx(t.Context(), tx)), driver)
		require.NoError(t, tx.Commit())
		assert.Equal(testkit.Promise(t), want, s.payloads())
	}
}
