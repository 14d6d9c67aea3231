//go:build gate

package failover_test

import (
	"context"
	"database/sql"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wforwarder "github.com/ThreeDotsLabs/watermill/components/forwarder"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/outbox"
)

// route is one relay's way to Kafka. While it is down, no request gets through.
type route struct{ down, tried atomic.Bool }

func (r *route) dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return routed{conn, r}, nil
}

type routed struct {
	net.Conn
	route *route
}

func (c routed) Write(request []byte) (int, error) {
	if c.route.down.Load() {
		c.route.tried.Store(true)
		return 0, syscall.ECONNRESET
	}
	return c.Conn.Write(request)
}

// starter starts a relay of one kind until the test ends.
type starter func(*testing.T, *sql.DB, *kafka.Publisher, outbox.SubscriberConfig) (stats func() outbox.Stats)

func batches(t *testing.T, db *sql.DB, p *kafka.Publisher, config outbox.SubscriberConfig) func() outbox.Stats {
	return startRelay(t, db, p, config).Stats
}

func decorated(t *testing.T, db *sql.DB, p *kafka.Publisher, config outbox.SubscriberConfig) func() outbox.Stats {
	return startRelay(t, db, struct{ message.Publisher }{p}, config).Stats
}

func envelopes(t *testing.T, db *sql.DB, p *kafka.Publisher, config outbox.SubscriberConfig) func() outbox.Stats {
	config.CloseTimeout = 5 * time.Second
	in, err := outbox.NewSubscriber(db, config, nil)
	require.NoError(t, err)
	f, err := wforwarder.NewForwarder(in, p, watermill.NopLogger{}, wforwarder.Config{})
	require.NoError(t, err)
	testkit.Run(t, f)
	return in.Stats
}

// writeState writes an event with that payload for each of the keys a, b and c.
func writeState(t *testing.T, db *sql.DB, state string) {
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, partition_key, payload)
		select key || $1::text, 'orders', key, convert_to($1::text, 'UTF8') from unnest(array['a', 'b', 'c']) key`, state)
}

// lastStates returns the payload of each key's last record.
func lastStates(t *testing.T, brokers []string) map[string]string {
	last := map[string]string{}
	for _, record := range testkit.ReadTopicOn(t, brokers, "orders") {
		last[string(record.Key)] = string(record.Value)
	}
	return last
}

// Compaction keeps a key's last record, and a reader without an inbox ends with it.
func TestAfterAnOutageEachKeysLastRecordIsItsNewestEvent(t *testing.T) {
	t.Parallel()
	testkit.AsInReadme(t)
	for name, c := range map[string]struct {
		start    starter
		givesWay bool // otherwise it loses its lease
	}{
		"the owner gives way":       {batches, true},
		"the owner loses its lease": {batches, false},
		"a decorated publisher":     {decorated, false},
		"Watermill's forwarder":     {envelopes, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db, brokers := testkit.Migrated(t), clusterNamed(t, "own").ListenAddrs()
			var way route
			owners, err := kafka.NewPublisher(kafka.PublisherConfig{Connection: kafka.Connection{Brokers: brokers, Dialer: way.dial}}, nil)
			require.NoError(t, err)
			defer owners.Close()
			owner := c.start(t, db, owners, outbox.SubscriberConfig{Name: "owner"})
			writeState(t, db, "0")
			awaitSent(t, db)
			startRelay(t, db, kafkaAt(t, brokers...), outbox.SubscriberConfig{})

			way.down.Store(true)
			writeState(t, db, "1")
			testkit.Eventually(t, way.tried.Load, patience, tick)
			writeState(t, db, "2")
			if !c.givesWay {
				testkit.Exec(t, db, "update millrace.outbox_relay set lease_until = now() - interval '1 s' where name = 'owner'")
				testkit.Eventually(t, func() bool { return owner().LeaseLosses > 0 }, patience, tick)
			}
			awaitSent(t, db)
			way.down.Store(false)
			require.NoError(t, owners.Close()) // waits for all that it still wants to send

			require.Equal(testkit.Promise(t), map[string]string{"a": "2", "b": "2", "c": "2"}, lastStates(t, brokers))
		})
	}
}
