//go:build gate

package pipeline_test

import (
	"context"
	"fmt"
	"testing"
	"time"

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

func TestPublisherStoresEachEventOnceWhereverItsConnectionIsCut(t *testing.T) {
	t.Parallel()
	for _, driver := range []string{"pgx", "postgres"} {
		t.Run(driver, func(t *testing.T) {
			t.Parallel()
			_, dsn := testkit.MigratedDatabase(t)
			s, w := newWiredSender(t, driver, dsn)
			versioned := func(name, id string) []*message.Message {
				return message.Messages{plain(t.Context(), name, event.AggregateTypeKey, "order", event.AggregateIDKey, id, event.AggregateVersionKey, "1")}
			}
			s.publish("orders", versioned("first", "taken")...)
			want := []string{"first"}
			for kind, list := range map[string]func(name string) []*message.Message{
				"random":  func(name string) []*message.Message { return numbered(t.Context(), name, 1) },
				"list":    func(name string) []*message.Message { return numbered(t.Context(), name, 3) },
				"version": func(name string) []*message.Message { return versioned(name, name) },
				"taken":   func(name string) []*message.Message { return versioned(name, "taken") },
			} {
				for _, w.late = range []bool{false, true} {
					for request := int64(1); ; request++ {
						messages := list(fmt.Sprint(kind, w.late, request))
						w.cutAt.Store(w.requests.Load() + request)
						s.publish("orders", messages...)
						want = append(want, payloadsOf(messages)...)
						if w.cutAt.Swap(0) > w.requests.Load() {
							break
						}
						testkit.Receive(t, w.withheld)()
					}
				}
			}
			require.Equal(testkit.Promise(t), want, s.payloads())
			require.Equal(t, 1, testkit.Scan[int](t, s.db, "select count(distinct shard) from millrace.outbox where encode(payload, 'escape') ~ '^(random|list)'"))
		})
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

func TestADerivedIDIsThatOfEarlierReleases(t *testing.T) {
	t.Parallel()
	for shards, want := range map[int]string{1: "417db6b2-0b95-5fab-8c5d-69f97163c3aa", 64: "417db6b2-0b95-5fab-8c5d-a513caadbf26"} {
		db := testkit.DB(t)
		require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{Shards: shards}))
		s := newSenderOn(t, db, pipeline.Config{Broker: pipeline.Postgres, DeriveEventIDs: true})
		require.NoError(t, s.Handle("billing", "orders", func(msg *message.Message) error {
			return s.Publisher().Publish("steps", plain(msg.Context(), "b"))
		}))
		s.publish("orders", plain(t.Context(), "a", event.IDKey, "order-7"))
		stop := testkit.Run(t, s)
		testkit.AwaitQuery(t, db, 2, patience, 10*time.Millisecond, "select count(*) from millrace.outbox")
		stop()
		assert.Equal(t, want, s.column("event_id")[1])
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
