//go:build full

package brokers_test

import (
	"context"
	"database/sql"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-redisstream/pkg/redisstream"
	"github.com/ThreeDotsLabs/watermill/message"
	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/examples/brokers/redis"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
	"github.com/millrace-go/millrace/router"
)

func TestShopOnRedis(t *testing.T) {
	t.Parallel()
	server := startRedis(t)
	repeat(t, func() { // so that the test need not wait for the turn of a killed process
		for _, turn := range server.client.Keys(t.Context(), "*:turn:*").Val() {
			server.client.ExpireLT(t.Context(), turn, 2*time.Second)
		}
	})
	shopSurvivesKills(t, server.url, 1000, server.crash)
}

func TestFailuresOnRedis(t *testing.T) {
	t.Parallel()
	failures(t, connectRedis, startRedis(t).url, "refusal") // Redis takes every topic, and 512 MB
}

func TestAStoppedProcessEndsOnlyItsOwnTurnOnRedis(t *testing.T) {
	t.Parallel()
	const turn = "{orders}:turn:mails"
	server := startRedis(t)
	r := rig{database{t, testkit.Migrated(t)}, connectRedis, server.url, "orders"}
	r.write(r.topic, "a1")
	first := r.run(succeed)
	r.await("count(*) = 1 from millrace.inbox")
	require.True(t, server.client.Persist(t.Context(), turn).Val())
	require.NoError(t, r.run(succeed).Close())
	require.NoError(t, server.client.Get(t.Context(), turn).Err())
	require.NoError(t, first.Close())
	require.ErrorIs(t, server.client.Get(t.Context(), turn).Err(), goredis.Nil)
}

func TestForeignEntriesAndADeletedStreamDoNotStopAConsumerOnRedis(t *testing.T) {
	t.Parallel()
	server := startRedis(t)
	r := rig{database{t, testkit.Migrated(t)}, connectRedis, server.url, "orders"}
	r.run(succeed)
	require.NoError(t, server.client.Del(t.Context(), r.topic).Err())
	require.NoError(t, server.client.XAdd(t.Context(), &goredis.XAddArgs{Stream: r.topic, Values: []string{"note", "by hand"}}).Err())
	r.write(r.topic, "a1")
	r.await("string_agg(state, ' ' order by state) is not distinct from 'dead done' from millrace.inbox where consumer = 'mails'")
}

// Watermill's subscriber reads ahead. After a restart, later versions arrive before those that it had read.
func TestSequenceRestoresTheOrderThatWatermillsRedisSubscriberLoses(t *testing.T) {
	t.Parallel()
	server := startRedis(t)
	var overtaken atomic.Bool
	r := rig{database{t, testkit.Migrated(t)}, nil, server.url, "orders"}
	run := func(handler message.NoPublishHandlerFunc) runner {
		shared := server.connect() // the publisher and each subscriber close it
		publisher, err := redisstream.NewPublisher(redisstream.PublisherConfig{Client: shared}, nil)
		require.NoError(t, err)
		config := router.Config{Publisher: publisher, Retry: quickRetry, Park: quickPark, ReplayInterval: tick}
		config.Park.Policy, config.Forwarder.Outbox.PollInterval = inbox.Skip, tick
		config.SubscriberConstructor = func(consumer, _ string) (message.Subscriber, error) {
			return redisstream.NewSubscriber(redisstream.SubscriberConfig{
				Client: shared, ConsumerGroup: consumer, ClaimInterval: tick, MaxIdleTime: time.Second,
				ShouldClaimPendingMessage: func(goredis.XPendingExt) bool { return overtaken.Load() }, // in place of the default minute
			}, nil)
		}
		made, err := router.New(r.db, config, nil)
		require.NoError(t, err)
		return r.runOn(made, handler)
	}
	testkit.Exec(t, r.db, "create table account (id text primary key, version bigint not null); create table entry (n serial, version bigint)")
	r.write(r.topic, "a1", "a2", "a3", "a4", "a5", "a6")

	first := run(func(msg *message.Message) error {
		<-msg.Context().Done()
		return msg.Context().Err()
	})
	require.Eventually(t, func() bool { return server.client.XPending(t.Context(), r.topic, "mails").Val().Count > 1 }, patience, tick)
	require.NoError(t, first.Close(), "a client that is closed already is no failure")

	sequence := handlers.Sequence{
		Projection: handlers.Projection{Table: "account", Key: []string{"id"}, Version: "version"},
		OnGap:      func(context.Context, handlers.Gap) { overtaken.Store(true) },
	}
	run(func(msg *message.Message) error {
		tx, _ := event.TxFromContext(msg.Context())
		version := int64(msg.Payload[1] - '0')
		_, err := sequence.Apply(msg.Context(), tx, []any{"a"}, version, func(ctx context.Context, tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, "insert into entry (version) values ($1)", version)
			return err
		})
		return err
	})
	r.await("count(*) = 6 from millrace.inbox where state = 'done'")
	order := testkit.Scan[string](t, r.db, "select string_agg(version::text, ' ' order by n) from entry")
	require.Equal(testkit.Promise(t), "1 2 3 4 5 6", order)
}

func connectRedis(url string, _ map[string][]string, logger watermill.LoggerAdapter) (*pipeline.Transport, error) {
	return redis.Connect(url, logger)
}

// redisServer listens on loopback, has the settings that lose nothing, and ends with the test.
type redisServer struct {
	t         *testing.T
	url       string
	dir, port string
	client    *goredis.Client
	kill      func()
}

func startRedis(t *testing.T) *redisServer {
	t.Helper()
	s := &redisServer{t: t, dir: t.TempDir(), port: freePorts(t, 1)[0]}
	s.url, s.client = "redis://127.0.0.1:"+s.port, s.connect()
	t.Cleanup(func() { require.NoError(t, s.client.Close()) })
	s.start()
	return s
}

func (s *redisServer) connect() *goredis.Client {
	return goredis.NewClient(&goredis.Options{Addr: "127.0.0.1:" + s.port})
}

func (s *redisServer) start() {
	s.kill = start(s.t, []string{"PATH=" + os.Getenv("PATH")}, "redis-server", "--bind", "127.0.0.1", "--port", s.port, "--dir", s.dir,
		"--save", "", "--appendonly", "yes", "--appendfsync", "always", "--maxmemory-policy", "noeviction").kill
	require.Eventually(s.t, func() bool { return s.client.DBSize(s.t.Context()).Err() == nil }, patience, tick)
}

func (s *redisServer) crash() {
	s.kill()
	s.start()
}
