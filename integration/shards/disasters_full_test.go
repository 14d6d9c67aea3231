//go:build full

package shards_test

import (
	"fmt"
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// The stages take the steps of docs/production/restore.md. East is the producer, with two tenants, and billing is the consumer.
func TestTheStepsAfterALossOfKafkaOfARegionAndOfTheProducersDatabase(t *testing.T) {
	s := newSystem(t)
	s.workUpTo(10)

	// Kafka is lost with events that billing has not read.
	kill := s.start("east", 20)
	s.await("east", sent, 40)
	kill()
	s.newKafka()
	s.resend(40)
	s.workUpTo(30)
	s.allBalanced()

	// All three are lost. Billing's backup is older than the producer's.
	restoreBilling := s.backUp("billing")
	s.workUpTo(40)
	restoreEast := s.backUp("east")
	s.workUpTo(45)
	restoreBilling()
	restoreEast()
	s.newKafka()
	s.resend(80)
	s.workUpTo(50)
	s.allBalanced()

	// All three again, but there is a mirror. It has more than billing's backup, and less than the producer's.
	restoreBilling = s.backUp("billing")
	s.workUpTo(55)
	mirror := s.mirror()
	s.workUpTo(60)
	restoreBilling()
	mirror()
	s.resend(10)
	s.workUpTo(65)
	s.allBalanced()

	// Only the producer is restored. Kafka and billing have two events that it lacks.
	restoreEast = s.backUp("east")
	s.workUpTo(66)
	restoreEast()
	require.Len(t, s.reconcile("east").Anomalies, 2)
	testkit.Exec(t, s.db["east"], continueVersions)

	// The same orders are placed again. They get new ids, so billing handles them again, but no version is used twice.
	defer s.start("east", 66)()
	defer s.start("billing", 0)()
	s.await("billing", "select count(*) from invoice where number = 66", 4)
	s.await("east", "select count(*) from millrace.outbox where aggregate_version = 67", 2)
	s.reconcile("east")
	s.confirm("east", 2, "reconcile", "explain", "extra_in_topic", "--topic", "orders.east", "--reason", "lost in the restore")
	s.allBalanced()
}

const continueVersions = `
insert into millrace.aggregate_version as counter (aggregate_type, aggregate_id, version)
select aggregate_type, aggregate_id, max(aggregate_version) from millrace.ledger_current
 where kind = 'extra_in_topic' and aggregate_type in ('tenant') group by 1, 2
    on conflict (aggregate_type, aggregate_id) do update set version = greatest(counter.version, excluded.version)`

// workUpTo runs both services until each of east's tenants has this many orders with their invoices.
func (s *system) workUpTo(orders int) {
	s.t.Helper()
	defer s.start("billing", 0)()
	defer s.start("east", orders)()
	s.await("east", sent, 2*orders)
	s.billedOnceInOrder(2 * orders)
}

// resend sends the events of east's outbox that the new Kafka lacks, and confirms the move to that cluster.
func (s *system) resend(events int) {
	s.t.Helper()
	require.False(s.t, s.reconcile("east").Balanced)
	s.confirm("east", events, "reconcile", "repair", "--reason", "Kafka was lost", "--rate", "1000")
	metadata, err := kadm.NewClient(testkit.ClientOn(s.t, s.brokers)).BrokerMetadata(s.t.Context())
	require.NoError(s.t, err)
	before := testkit.Scan[string](s.t, s.db["east"], "select cluster_id from millrace.outbox_kafka")
	if metadata.Cluster != before { // all built-in brokers have the same id
		s.run("east", new(any), "outbox", "confirm", "--cluster", metadata.Cluster, "--reason", "Kafka was lost")
	}
}

// mirror imitates MirrorMaker 2. It waits for billing's commits, and copies east's topic to other offsets, with the commits and their
// metadata. After takeOver, the services use the copy.
func (s *system) mirror() (takeOver func()) {
	t, topic := s.t, "orders.east"
	records := testkit.ReadTopicOn(t, s.brokers, topic)
	admin := kadm.NewClient(testkit.ClientOn(t, s.brokers))
	var commits kadm.Offsets
	kill := s.start("billing", 0)
	require.Eventually(t, func() bool {
		fetched, err := admin.FetchOffsets(t.Context(), "invoices")
		sum := 0
		commits = fetched.Offsets()
		commits.Each(func(commit kadm.Offset) { sum += int(max(commit.At, 0)) })
		return err == nil && sum == len(records)
	}, patience, 10*tick)
	kill()
	return func() {
		s.newKafka()
		client := testkit.ClientOn(t, s.brokers, kgo.RecordPartitioner(kgo.ManualPartitioner()))
		first := records[0] // a repeated record shifts the offsets of its partition
		for _, r := range append([]*kgo.Record{first}, records...) {
			copied := &kgo.Record{Topic: topic, Partition: r.Partition, Key: r.Key, Value: r.Value, Headers: r.Headers, Timestamp: r.Timestamp}
			require.NoError(t, client.ProduceSync(t.Context(), copied).FirstErr())
		}
		shifted := commits[topic][first.Partition]
		shifted.At++
		commits[topic][first.Partition] = shifted
		require.Eventually(t, func() bool { return kadm.NewClient(client).CommitAllOffsets(t.Context(), "invoices", commits) == nil }, patience, 10*tick)
	}
}

func (s *system) allBalanced() {
	s.t.Helper()
	s.balanced("east")
	s.balanced("billing")
}

// backUp copies the database of a stopped service. After restore, the service and its peers use the copy.
func (s *system) backUp(name string) (restore func()) {
	t, server := s.t, testkit.DB(s.t)
	empty, dsn := testkit.Database(t)
	require.NoError(t, empty.Close())
	from, to := s.databaseOf(s.dsn[name]), s.databaseOf(dsn)
	require.NoError(t, s.db[name].Close())
	testkit.Exec(t, server, fmt.Sprintf("drop database %q with (force)", to))
	testkit.Exec(t, server, "select pg_terminate_backend(pid) from pg_stat_activity where datname = $1", from)
	testkit.Exec(t, server, fmt.Sprintf("create database %q template %q", to, from))
	s.db[name] = testkit.Open(t, "postgres", s.dsn[name])
	return func() {
		s.db[name], s.dsn[name] = testkit.Open(t, "postgres", dsn), dsn
		s.announce(name)
	}
}

func (s *system) databaseOf(dsn string) string {
	address, err := url.Parse(dsn)
	require.NoError(s.t, err)
	return address.Path[1:]
}
