package console_test

import (
	"net"
	"net/http"
	"net/url"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/console"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/migrations"
)

func TestAnotherProducersHandledEventIsFoundInItsTopic(t *testing.T) {
	t.Parallel()
	const uuid = "73d5d7f9-2efe-484f-9b72-981d4d762e6d"
	s := &site{t: t}
	s.db, s.dsn = testkit.MigratedDatabase(t)
	r := &kgo.Record{
		Topic: testkit.Topic(t, 1), Value: []byte(`{"order":4711}`), Timestamp: time.Now(),
		Headers: []kgo.RecordHeader{{Key: "_watermill_message_uuid", Value: []byte(uuid)}},
	}
	testkit.Produce(t, r)
	id := header.DeriveID(event.Delivery{Topic: r.Topic, Timestamp: r.Timestamp}, r.Value)
	testkit.Exec(t, s.db, `insert into millrace.inbox (consumer, event_id, state, topic, kafka_partition, kafka_offset, payload_hash)
		values ('billing', $1, 'done', $2, 0, 0, sha256($3::bytea))`, id, r.Topic, r.Value)
	db := testkit.Open(t, "postgres", testkit.As(t, s.dsn, migrations.Operator))

	s.serve(db, console.Config{})
	for _, path := range []string{"search", "search?key=4711"} {
		require.Contains(t, s.get(path), "lacks the handled events of "+r.Topic)
	}
	require.Contains(t, s.get("search?q="+uuid), r.Topic+" were not searched")
	require.Contains(t, s.expect(http.StatusNotFound, "event?id="+uuid, ""), r.Topic+" were not searched")

	s.serve(db, console.Config{HidePayloads: true, Connection: kafka.Connection{Brokers: testkit.Kafka(t)}})
	for _, path := range []string{"search?q=" + uuid, "event?id=" + uuid} {
		require.Contains(t, s.send(console.Operator, path, "").Header().Get("Location"), url.QueryEscape(id), path)
		require.Empty(t, s.send(console.Viewer, path, "").Header().Get("Location"), "a UUID is a hidden header")
	}
	require.Contains(t, s.expect(http.StatusOK, "payloads", "contains="+url.QueryEscape(`"order": 4711`)), "done in billing")
}

func TestASearchForATenantDoesNotWaitForKafka(t *testing.T) {
	t.Parallel()
	const tenant = "73d5d7f9-2efe-484f-9b72-981d4d762e6d"
	broker, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, broker.Close()) })
	var asked atomic.Bool
	go func() {
		for conn, err := broker.Accept(); err == nil; conn, err = broker.Accept() {
			asked.Store(true)
			_ = conn.Close() // nothing was written
		}
	}()
	s := &site{t: t}
	s.db, s.dsn = testkit.MigratedDatabase(t)
	s.exec(`insert into millrace.inbox (consumer, event_id, state, topic, kafka_partition, kafka_offset, payload_hash) values ('billing', 'foreign', 'done', 'payments', 0, 0, '')`)
	testkit.Exec(t, s.db, `insert into millrace.outbox (event_id, topic, tenant, payload) values ('own', 'orders', $1, '')`, tenant)
	s.serve(s.db, console.Config{Connection: kafka.Connection{Brokers: []string{broker.Addr().String()}}})
	require.Contains(t, s.send(console.Operator, "search?q="+tenant, "").Header().Get("Location"), "tenant="+tenant)
	require.False(t, asked.Load())
}

func TestAParkedEventIsShownAsRunningWhileItIsClaimed(t *testing.T) {
	t.Parallel()
	s := &site{t: t}
	s.db, s.dsn = testkit.MigratedDatabase(t)
	s.exec(`insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, due_at, claimed_until)
		values ('billing', 'claimed', 'parked', 'orders', '', '{}', now() + '1 h', now() + '1 h'), ('billing', 'waits', 'parked', 'orders', '', '{}', now() + '1 h', null)`)
	s.serve(s.db, console.Config{})
	require.Contains(t, s.get("event?id=claimed"), ">Running<")
	require.Contains(t, s.get("failures?state=parked"), ">Running<")
	require.NotContains(t, s.get("event?id=waits"), ">Running<")
}

// A poison queue inside the transaction leaves a row whose only header is a mark.
func TestAForeignEventIsDescribedByTheRowThatHasItsHeaders(t *testing.T) {
	t.Parallel()
	s := &site{t: t}
	s.db, s.dsn = testkit.MigratedDatabase(t)
	s.exec(`insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, record_key, headers)
		values ('audit', 'foreign', 'done', 'payments', '', null, '{"millrace_poisoned": "true"}'),
		       ('billing', 'foreign', 'dead', 'payments', '', 'card-7', '{"event_type": "CardDeclined"}')`)
	s.serve(s.db, console.Config{})
	require.Contains(t, s.get("search?key=card-7"), "CardDeclined")
}
