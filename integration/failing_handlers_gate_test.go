//go:build gate

package integration_test

import (
	"context"
	"database/sql"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/pipeline"
)

// One event fails for a long time, while a hundred others on its partition take effect. Events with its key wait, and then
// follow it in order.
func TestAnEventThatFailsForLongDelaysOnlyItsKey(t *testing.T) {
	t.Parallel()
	testkit.AsInReadme(t)
	s := newSystem(t, 1)
	consumer := s.name("projection")
	var broken atomic.Bool
	broken.Store(true)
	var mutex sync.Mutex
	ends := map[string]int{}
	p := s.pipeline(pipeline.Config{
		Retry: noRetries,
		Park:  middleware.Park{MaxRounds: 1_000_000, MinDelay: 20 * time.Millisecond, MaxDelay: 40 * time.Millisecond},
		OnDisposed: func(of string, _ *message.Message, d inbox.Disposition) {
			mutex.Lock()
			defer mutex.Unlock()
			ends[of+" "+d.State+" "+d.Class]++
		},
	})
	require.NoError(t, p.Handle(consumer, s.topic, handlers.Raw(func(ctx context.Context, _ *sql.Tx, msg *message.Message) error {
		if msg.Metadata[event.IDKey] == "bad-v1" && broken.Load() {
			return errFailed
		}
		return effect(ctx, consumer, msg)
	})))
	s.start(p)

	others, ids := orderEvents(100)
	s.publish(s.topic, orderEvent("bad", 1), orderEvent("bad", 2))
	s.publish(s.topic, others...)
	s.publish(s.topic, orderEvent("bad", 3), orderEvent("bad", 4), orderEvent("bad", 5))
	s.awaitEffects(consumer, ids...)
	s.awaitInbox(consumer, "blocked", 4)
	s.await(func() bool {
		return s.count("select count(*) from millrace.inbox where event_id = 'bad-v1' and rounds >= 5 and attempts >= 6") == 1
	})
	require.ElementsMatch(testkit.Promise(t), ids, s.effects(consumer), "nothing of its key overtakes it")

	broken.Store(false)
	failed := []string{"bad-v1", "bad-v2", "bad-v3", "bad-v4", "bad-v5"}
	s.awaitEffects(consumer, append(ids, failed...)...)
	require.Equal(testkit.Promise(t), failed, slices.DeleteFunc(s.effects(consumer), func(id string) bool { return !strings.HasPrefix(id, "bad") }))
	require.Zero(t, s.count("select count(*) from millrace.inbox_key"))
	require.Zero(t, s.count("select count(*) from millrace.outbox where topic = $1", s.topic+".dlq"))
	mutex.Lock()
	defer mutex.Unlock()
	require.Equal(t, 4, ends[consumer+" blocked "])
	require.Greater(t, ends[consumer+" parked transient"], 5)
}

// After its last round the event is dead, and its followers continue in order. A replay delivers only the dead event.
func TestADeadEventLetsItsKeyGoOn(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 1)
	bad := &patient{consumer: s.name("projection")}
	p := s.pipeline(pipeline.Config{
		Retry: noRetries, Park: middleware.Park{MaxRounds: 3, MinDelay: 10 * time.Millisecond, MaxDelay: 20 * time.Millisecond},
	})
	require.NoError(t, p.Handle(bad.consumer, s.topic, handlers.Raw(func(ctx context.Context, tx *sql.Tx, msg *message.Message) error {
		if msg.Metadata[event.IDKey] == "bad-v1" {
			return bad.handle(ctx, tx, msg)
		}
		return effect(ctx, bad.consumer, msg)
	})))
	s.start(p)
	s.publish(s.topic, orderEvent("bad", 1), orderEvent("bad", 2), orderEvent("bad", 3))
	s.awaitEffects(bad.consumer, "bad-v2", "bad-v3")
	require.Equal(testkit.Promise(t), []string{"bad-v2", "bad-v3"}, s.effects(bad.consumer))
	require.Len(t, bad.calls, 4, "once and three rounds")
	require.Equal(t, 4, s.dead(bad.consumer)[0].Attempts)

	bad.mend()
	s.replay(bad.consumer, "bad-v1")
	s.awaitEffects(bad.consumer, "bad-v2", "bad-v3", "bad-v1")
	require.Zero(t, s.count("select count(*) from millrace.inbox_key"))
}

// Each of three topics has a dead letter in one consumer. A replay delivers the unchanged event to that consumer only.
func TestReplayRunsOnlyWhatFailedAndAsItWas(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 3)
	p := s.pipeline(pipeline.Config{Retry: noRetries})
	topics := []string{s.topic, s.topic + ".b", s.topic + ".c"}
	broken := map[string]*patient{}
	for n, topic := range topics {
		if n > 0 {
			s.createTopic(topic, 3)
		}
		broken[topic] = &patient{consumer: s.name(fmt.Sprint("failing-", n))}
		working := s.name(fmt.Sprint("working-", n))
		require.NoError(t, handleWithoutPark(p, broken[topic].consumer, topic, handlers.Raw(broken[topic].handle)))
		require.NoError(t, p.Handle(working, topic, apply(working)))
	}
	s.start(p)
	for n, topic := range topics {
		id, order, working := fmt.Sprint("E", n), fmt.Sprint("order-", n), s.name(fmt.Sprint("working-", n))
		failing := broken[topic]
		s.publish(topic, event.New("order.paid", []byte(`{"a":1}`), event.Aggregate("order", order, 1), event.WithID(id), event.Meta("own", "header")))
		s.awaitInbox(failing.consumer, "dead", 1)
		s.awaitEffects(working, id)

		failing.mend()
		s.replay(failing.consumer, id)
		s.awaitEffects(failing.consumer, id)
		require.ErrorIs(t, s.inbox.Replay(context.Background(), failing.consumer, id, inbox.By{Actor: "test", Reason: "again"}), inbox.ErrNotDead)
		s.awaitEffects(working, id) // still one
		require.Len(t, failing.calls, 2)
		require.Equal(t, failing.calls[0], failing.calls[1], "same coordinates, key, headers and payload")
		require.Equal(t, topic, failing.calls[1].delivery.Topic)
		require.Equal(t, order, string(failing.calls[1].delivery.Key))
		require.Equal(t, "header", failing.calls[1].metadata["own"])
		require.Equal(t, 1, s.count("select count(*) from millrace.outbox where topic = $1", topic), "a replay is not sent again")
	}
}

// Six replicas, and an event that always fails: all of them together attempt it once in each interval.
func TestReplicasDoNotMultiplyRetries(t *testing.T) {
	t.Parallel()
	testkit.AsInReadme(t)
	const replicas, rounds, interval = 6, 10, 200 * time.Millisecond
	s := newSystem(t, replicas)
	consumer := s.name("projection")
	var mutex sync.Mutex
	var attempts []time.Time
	for range replicas {
		p := s.pipeline(pipeline.Config{
			ConsumeOnly: true, Retry: noRetries, Park: middleware.Park{MaxRounds: rounds, MinDelay: interval, MaxDelay: interval},
		})
		require.NoError(t, p.Handle(consumer, s.topic, func(*message.Message) error {
			mutex.Lock()
			defer mutex.Unlock()
			attempts = append(attempts, time.Now())
			return errFailed
		}))
		s.start(p)
	}
	s.produce(copyOf(orderEvent("bad", 1), s.topic, 0))
	s.awaitInbox(consumer, "dead", 1)
	require.Equal(t, rounds+1, s.dead(consumer)[0].Attempts)
	mutex.Lock()
	defer mutex.Unlock()
	require.Len(t, attempts, rounds+1)
	require.True(t, slices.IsSortedFunc(attempts, time.Time.Compare))
	for i := range rounds {
		require.Greater(t, attempts[i+1].Sub(attempts[i]), interval, "round %d", i+1)
	}
}

// Records with an undecodable body or identity precede valid records. The bad records are stored unchanged, the valid
// records are handled, and the member stays in its group.
func TestUndecodableRecordBlocksNothing(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 1)
	consumer := s.name("projection")
	broker := newProxy(t, s.brokers, nil)
	p := s.pipeline(pipeline.Config{Brokers: broker.brokers()})
	type order struct {
		Version int `json:"version"`
	}
	require.NoError(t, p.Handle(consumer, s.topic, handlers.JSON(func(ctx context.Context, tx *sql.Tx, e order) error {
		_, err := tx.ExecContext(ctx, "insert into effect (consumer, event_id) values ($1, $2)", consumer, e.Version)
		return err
	})))
	s.start(p)
	s.awaitMembers(consumer, 1)
	joined := broker.requests(kmsg.JoinGroup) // a broker that has just started answers the first ones with an error

	garbage := []byte{0xff, 0x00, '{', 0xfe, '\n'}
	key := []byte{'k', 0x00, 0xff}
	s.produce(
		&kgo.Record{Topic: s.topic, Key: key, Value: garbage, Headers: []kgo.RecordHeader{
			{Key: "text", Value: []byte("grün")}, {Key: "bytes", Value: []byte{0xff, 0xfe, 0x00}},
		}},
		&kgo.Record{Topic: s.topic, Key: key, Value: garbage, Headers: []kgo.RecordHeader{{Key: event.IDKey, Value: []byte{0xff, 0xfe}}}},
		&kgo.Record{Topic: s.topic, Key: key, Value: []byte(`{"version":1}`)},
		&kgo.Record{Topic: s.topic, Value: []byte(`{"version":2}`)},
	)
	s.awaitCommitted(consumer, s.topic)
	require.ElementsMatch(testkit.Promise(t), []string{"1", "2"}, s.effects(consumer))

	dead := s.dead(consumer)
	require.Len(t, dead, 2)
	offsets := []int64{}
	for _, d := range dead {
		require.Equal(t, []string{inbox.ClassPermanent, inbox.ClassUndecodable}[*d.Offset], d.ErrorClass)
		require.Equal(t, garbage, d.Payload)
		require.Equal(t, key, d.Key)
		require.Equal(t, s.topic, d.Topic)
		require.Zero(t, *d.Partition)
		offsets = append(offsets, *d.Offset)
		if *d.Offset == 0 {
			require.Equal(t, "grün", d.Headers["text"])
			require.Equal(t, "\xff\xfe\x00", d.Headers["bytes"])
		}
	}
	require.ElementsMatch(t, []int64{0, 1}, offsets)

	s.createTopic(s.topic+".dlq", 1)
	s.awaitSent()
	for _, record := range testkit.ReadTopic(t, s.topic+".dlq") {
		require.Equal(t, garbage, record.Value)
		// The key is binary, but the outbox stores only text keys.
		require.Equal(t, base64.StdEncoding.EncodeToString(key), headerOf(record, middleware.KeyPoisonedKey))
	}
	require.Equal(t, joined, broker.requests(kmsg.JoinGroup), "it has not left its group")
}
