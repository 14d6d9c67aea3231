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

// Compaction keeps a key's last record, and a reader without an inbox ends with it.
func TestAfterAnOutageEachKeysLastRecordIsItsNewestEvent(t *testing.T) {
	t.Parallel()
	testkit.AsInReadme(t)
	type starter func(*testing.T, *sql.DB, *kafka.Publisher, outbox.SubscriberConfig) (stats func() outbox.Stats)
	batches := func(t *testing.T, db *sql.DB, p *kafka.Publisher, config outbox.SubscriberConfig) func() outbox.Stats {
		return startRelay(t, db, p, config).Stats
	}
	decorated := func(t *testing.T, db *sql.DB, p *kafka.Publisher, config outbox.SubscriberConfig) func() outbox.Stats {
		return startRelay(t, db, struct{ message.Publisher }{p}, config).Stats
	}
	envelopes := func(t *testing.T, db *sql.DB, p *kafka.Publisher, config outbox.SubscriberConfig) func() outbox.Stats {
		config.CloseTimeout = 5 * time.Second
		in, err := outbox.NewSubscriber(db, config, nil)
		require.NoError(t, err)
		f, err := wforwarder.NewForwarder(in, p, watermill.NopLogger{}, wforwarder.Config{})
		require.NoError(t, err)
		testkit.Run(t, f)
		return in.Stats
	}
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
			write := func(state string) {
				testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, partition_key, payload)
					select key || $1::text, 'orders', key, convert_to($1::text, 'UTF8') from unnest(array['a', 'b', 'c']) key`, state)
			}
			var way route
			owners, err := kafka.NewPublisher(kafka.PublisherConfig{Connection: kafka.Connection{Brokers: brokers, Dialer: way.dial}}, nil)
			require.NoError(t, err)
			defer owners.Close()
			owner := c.start(t, db, owners, outbox.SubscriberConfig{Name: "owner"})
			write("0")
			awaitSent(t, db)
			startRelay(t, db, kafkaAt(t, brokers...), outbox.SubscriberConfig{})

			way.down.Store(true)
			write("1")
			testkit.Eventually(t, way.tried.Load, patience, tick)
			write("2")
			if !c.givesWay {
				testkit.Exec(t, db, "update millrace.outbox_relay set lease_until = now() - interval '1 s' where name = 'owner'")
				testkit.Eventually(t, func() bool { return owner().LeaseLosses > 0 }, patience, tick)
			}
			awaitSent(t, db)
			way.down.Store(false)
			require.NoError(t, owners.Close()) // waits for all that it still wants to send

			last := map[string]string{}
			for _, record := range testkit.ReadTopicOn(t, brokers, "orders") {
				last[string(record.Key)] = string(record.Value)
			}
			require.Equal(testkit.Promise(t), map[string]string{"a": "2", "b": "2", "c": "2"}, last)
		})
	}
}
