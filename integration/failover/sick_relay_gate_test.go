//go:build gate

package failover_test

import (
	"database/sql"
	"errors"
	"net"
	"net/url"
	"strconv"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/outbox"
)

const gaveWay = "cannot send, so it leaves its shard"

func oneShard(t *testing.T) *sql.DB {
	t.Helper()
	testkit.AsInReadme(t)
	return testkit.Migrated(t)
}

func kafkaAt(t testing.TB, brokers ...string) *kafka.Publisher {
	t.Helper()
	publisher, err := kafka.NewPublisher(kafka.PublisherConfig{Connection: kafka.Connection{Brokers: brokers}, CloseTimeout: time.Second}, nil)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, publisher.Close()) })
	return publisher
}

func TestAStartingRelayRanksAfterAllOthers(t *testing.T) {
	t.Parallel()
	db := oneShard(t)
	testkit.Exec(t, db, `insert into millrace.outbox_relay (relay_id, name, lease_ms, lease_until)
		values ('fe3c1b0a-52d4-4c6e-9f10-7a8b9c0d1e2f', 'of an older release', 3600000, now() + interval '1 hour')`)
	names := []string{"of an older release"}
	for n := range 8 {
		names = append(names, strconv.Itoa(n))
		startRelay(t, db, &broker{}, outbox.SubscriberConfig{Name: strconv.Itoa(n)})
	}
	require.Equal(t, names, testkit.Column[string](t, db, "select name from millrace.outbox_relay order by relay_id"))
}

// replicas are the owner of the only shard, and a relay that stands by.
type replicas struct {
	db           *sql.DB
	owner, spare *relay
}

// All cases wait for the same 15 s. Those in which the owner must stay begin first, so they have had that time when the others end.
func TestOnlyARelayThatCanSendNothingGivesWay(t *testing.T) {
	t.Parallel()
	orders := []string{"1", "2", "3", "4", "5"}
	start := func(owners, spares message.Publisher) replicas {
		r := replicas{db: oneShard(t)}
		if r.owner = startRelay(t, r.db, owners, outbox.SubscriberConfig{}); spares != nil {
			r.spare = startRelay(t, r.db, spares, outbox.SubscriberConfig{})
		}
		for _, id := range orders { // with one key, because in an outage a Watermill publisher can get another key first
			testkit.Exec(t, r.db, "insert into millrace.outbox (event_id, topic, partition_key) values ($1, 'orders', 'key')", id)
		}
		return r
	}
	from := func(id string, err error) *broker {
		return &broker{refuse: func(_ string, msg *message.Message) error {
			if msg.Metadata[event.IDKey] < id {
				return nil
			}
			return err
		}}
	}
	down := &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	staying := map[string]replicas{
		"a topic is missing": start(from("2", event.ErrTopicUnavailable), &broker{}),
		"events are refused": start(from("1", event.Permanent(errors.New("too large"))), &broker{}),
		"it is alone":        start(from("1", down), nil),
	}
	elsewhere := start(from("1", down), &broker{})
	testkit.Exec(t, elsewhere.db, "update millrace.outbox_relay set cluster_id = relay_id")
	staying["the idle relay has another cluster"] = elsewhere

	var back atomic.Bool
	outages := map[*broker]replicas{}
	for _, forAll := range []error{down, event.ErrTopicUnavailable} {
		shared := &broker{refuse: func(string, *message.Message) error {
			if back.Load() {
				return nil
			}
			return forAll
		}}
		outages[shared] = start(shared, shared)
	}
	closed, err := url.Parse(testkit.Listen(t, testkit.DSN(t), func(client net.Conn, _ string) { assert.NoError(t, client.Close()) }))
	require.NoError(t, err)
	sick, healthy := map[string]replicas{}, map[string]*broker{}
	for name, publisher := range map[string]message.Publisher{
		"its sends fail":        from("1", down),
		"its sends hang":        &broker{refuse: func(string, *message.Message) error { <-t.Context().Done(); return down }},
		"it may use no topic":   from("1", event.ErrTopicUnavailable),
		"it cannot reach Kafka": kafkaAt(t, closed.Host),
	} {
		healthy[name] = &broker{}
		sick[name] = start(publisher, healthy[name])
	}

	for name, r := range sick {
		awaitSent(t, r.db)
		require.Equal(testkit.Promise(t), orders, healthy[name].got(), name)
		require.Len(t, r.owner.log.Texts(gaveWay), 1, name)
		require.Empty(t, r.owner.log.Errors("database"), name)
		require.Zero(t, r.owner.Stats().Fenced+r.owner.Stats().LeaseLosses+r.spare.Stats().Takeovers, "%s: an alert would fire", name)
	}
	for name, r := range staying {
		require.Empty(t, r.owner.log.Texts(gaveWay), name)
	}
	for _, r := range outages {
		testkit.Eventually(t, func() bool { return r.spare.Stats().Failed > 0 }, patience, tick)
	}
	back.Store(true)
	for shared, r := range outages {
		awaitSent(t, r.db)
		require.Equal(testkit.Promise(t), orders, shared.got())
		require.Zero(t, r.owner.Stats().Parked+r.spare.Stats().Parked+r.spare.Stats().Takeovers)
		require.Less(t, len(r.owner.log.Errors("")), 4, r.owner.log.String())
	}
}

func clusterNamed(t *testing.T, id string) *kfake.Cluster {
	t.Helper()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.ClusterID(id), kfake.SeedTopics(1, "orders"))
	require.NoError(t, err)
	t.Cleanup(cluster.Close)
	return cluster
}
