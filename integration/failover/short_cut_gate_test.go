//go:build gate

package failover_test

import (
	"database/sql"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/outbox"
)

// longLease outlasts the tests' patience, so neither its end nor its next regular renewal can decide a test.
const longLease = time.Hour

// sidecar carries the connections of one relay to PostgreSQL and Kafka. That relay owns the only shard, and has sent the state "0".
type sidecar struct {
	t       *testing.T
	db      *sql.DB // the test's own way to the database
	dsn     string
	brokers []string

	toDatabase *testkit.Proxy
	toKafka    route
	publisher  *kafka.Publisher
	stats      func() outbox.Stats
}

func startBehindSidecar(t *testing.T, start starter) *sidecar {
	s := &sidecar{t: t, brokers: clusterNamed(t, "own").ListenAddrs()}
	s.db, s.dsn = testkit.MigratedDatabase(t)
	var proxied string
	s.toDatabase, proxied = testkit.NewProxy(t, s.dsn)
	var err error
	s.publisher, err = kafka.NewPublisher(kafka.PublisherConfig{Connection: kafka.Connection{Brokers: s.brokers, Dialer: s.toKafka.dial}}, nil)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.publisher.Close()) })
	pool := testkit.Open(t, testkit.Driver(t), proxied)
	s.stats = start(t, pool, s.publisher, outbox.SubscriberConfig{DirectURL: proxied, Lease: longLease})
	writeState(t, s.db, "0")
	awaitSent(t, s.db)
	s.awaitEnlisted(1)
	return s
}

func (s *sidecar) awaitEnlisted(relays int) {
	testkit.AwaitQuery(s.t, s.db, relays, patience, tick, "select count(*) from millrace.process_presence")
}

// stopWhileSending closes both ways while the relay tries to send the state.
func (s *sidecar) stopWhileSending(state string) {
	s.toKafka.down.Store(true)
	writeState(s.t, s.db, state)
	testkit.Eventually(s.t, s.toKafka.tried.Load, patience, tick)
	s.toDatabase.Lead(s.t, testkit.Listen(s.t, s.dsn, func(client net.Conn, _ string) { client.Close() }))
	s.toDatabase.Cut()
}

var kindsOfRelay = map[string]starter{"batches": batches, "a decorated publisher": decorated, "Watermill's forwarder": envelopes}

func TestARelayThatLooksKilledSendsNoOldEventAfterItsSuccessor(t *testing.T) {
	t.Parallel()
	testkit.AsInReadme(t)
	for name, start := range kindsOfRelay {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startBehindSidecar(t, start)
			startRelay(t, s.db, kafkaAt(t, s.brokers...), outbox.SubscriberConfig{DirectURL: s.dsn})
			s.awaitEnlisted(2)

			s.stopWhileSending("1")
			writeState(t, s.db, "2")
			awaitSent(t, s.db)
			s.toKafka.down.Store(false)
			require.NoError(t, s.publisher.Close()) // waits for all that it still wants to send

			require.Equal(testkit.Promise(t), map[string]string{"a": "2", "b": "2", "c": "2"}, lastStates(t, s.brokers))
		})
	}
}

func TestALoneRelayContinuesUnderItsLeaseAfterAShortCut(t *testing.T) {
	t.Parallel()
	testkit.AsInReadme(t)
	for name, start := range kindsOfRelay {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startBehindSidecar(t, start)
			s.stopWhileSending("1")
			// Each refused read is an error, and the pauses between them grow to 100 ms or more.
			const errorsOfSeveralSeconds = 30
			testkit.Eventually(t, func() bool { return s.stats().DatabaseErrors >= errorsOfSeveralSeconds }, patience, tick)

			writeState(t, s.db, "2")
			s.toKafka.down.Store(false)
			s.toDatabase.Lead(t, s.dsn)
			awaitSent(t, s.db)

			require.Equal(testkit.Promise(t), map[string]string{"a": "2", "b": "2", "c": "2"}, lastStates(t, s.brokers))
			require.Zero(t, s.stats().LeaseLosses)
		})
	}
}
