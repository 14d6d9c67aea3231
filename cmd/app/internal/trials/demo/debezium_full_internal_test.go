//go:build full

package demo

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/examples/orders"
	"github.com/millrace-go/millrace/internal/format/debezium"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
)

// .ci/run knows this test by name, and runs it in a step of its own.
func TestTheShopSwitchesToDebeziumAndBackWithEachEffectOnceAndInOrder(t *testing.T) {
	s := newSite(t)
	stopCarrier := s.start("run", "--roles", "carrier")
	shop, closeShop := s.openShop()
	odd := s.consumeOddEvents()
	odd.arrive("relay", false)

	s.run("carrier", "switch", "debezium", "--reason", "the platform's rule")
	for _, life := range []string{"first", "second"} {
		worker := s.startConnect()
		odd.arrive(life, true)
		testkit.Kill(t, worker.PID())
		require.NoError(t, worker.Stop())
	}
	worker := s.startConnect()
	odd.arrive("third", true)
	s.anotherServicesEventsTakeEffect()
	s.balanced()
	s.run("doctor")

	s.run("carrier", "switch", "relay", "--reason", "the rule is gone")
	odd.arrive("back", false)
	require.NoError(t, worker.Stop())
	s.run("carrier", "switch", "relay", "--reason", "the connector is gone")
	require.Zero(t, testkit.Scan[int](t, s.db, "select count(*) from pg_replication_slots where slot_name = 'millrace_outbox'"))

	closeShop()
	require.NoError(t, shop.settle(t.Context()))
	require.NoError(t, shop.stop())
	odd.stop()
	evidence, err := gather(t.Context(), s.db, shop.wire(), shop.config.Topics, shop.shop.committed)
	require.NoError(t, err)
	verdict := Judge(evidence)
	t.Logf("%+v", verdict)
	require.Empty(testkit.Promise(t), verdict.Violations)
	for _, topic := range []string{shop.config.Topics.Orders, shop.config.Topics.Notifications} {
		requireKeysStay(t, testkit.ReadTopicOn(t, s.brokers, topic))
	}

	s.awaitReceipts()
	stopCarrier()
	require.Equal(t, s.count("outbox"), s.balanced()["consumed"])
	testkit.Exec(t, s.db, "create or replace function millrace.clock() returns timestamptz language sql as $$ select clock_timestamp() + interval '60 days' $$")
	for range 2 { // inbox rows go in the pass after their events
		s.balanced()
		s.run("retention", "run", "--yes")
	}
	require.Zero(t, s.count("outbox"))
	require.Zero(t, s.count("inbox"))
}

// openShop starts the demo's consumers, and sells at a steady pace until closeShop is called.
func (s *site) openShop() (d *run, closeShop func()) {
	t := s.t
	require.NoError(t, orders.CreateTables(t.Context(), s.db))
	topics := Topics{Orders: s.topic(), Notifications: s.topic()}
	d = &run{db: s.db, shop: &shop{}, faults: &faults{on: true}, config: Config{
		Brokers: s.connection(), Topics: topics, Consumers: DefaultConsumers(),
		Say: t.Logf, Progress: func(string, int, int) {},
	}}
	testkit.MakeTopic(t, s.brokers, topics.deadLetters(), 1)
	t.Cleanup(func() { require.NoError(t, d.stop()) })
	require.NoError(t, d.start(t.Context()))
	publisher, err := outbox.NewContextPublisher(outbox.PublisherConfig{}, nil)
	require.NoError(t, err)
	service := orders.NewService(s.db, publisher, outbox.Tables{}, topics.Orders)

	open, cancel := context.WithCancel(t.Context())
	sold := make(chan error, 1)
	go func() {
		sold <- d.shop.open(t.Context(), service, func(do func(orders.Operation) error) error {
			pace := time.NewTicker(10 * time.Millisecond)
			defer pace.Stop()
			for _, operation := range orders.Generate(30_000, 1) { // enough for a quarter of an hour
				select {
				case <-open.Done():
					return nil
				case <-pace.C:
				}
				if err := do(operation); err != nil {
					return err
				}
			}
			return nil
		})
	}()
	return d, func() {
		cancel()
		require.NoError(t, <-sold)
	}
}

// requireKeysStay checks that each key has one partition, and that this says something: some keys were sent by both carriers.
func requireKeysStay(t *testing.T, records []*kgo.Record) {
	t.Helper()
	first, byBoth := map[string]*kgo.Record{}, 0
	for _, r := range records {
		earlier, seen := first[string(r.Key)]
		if !seen {
			first[string(r.Key)] = r
			continue
		}
		require.Equal(testkit.Promise(t), earlier.Partition, r.Partition, "key %s", r.Key)
		if debezium.Sent(earlier.Headers) != debezium.Sent(r.Headers) {
			byBoth++
		}
	}
	require.Positive(t, byBoth)
}
