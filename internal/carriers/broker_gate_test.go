//go:build gate

package carriers_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/switchover"
	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

// move is a service that begins with PostgreSQL as its broker. Its three consumers take single events, batches and slices.
type move struct {
	*shop
	consumers [3]string
	writer    *outbox.ContextPublisher
	mended    atomic.Bool  // the accounts "parked" and "dead" no longer fail
	slow      sync.RWMutex // handlers wait while a test holds it
}

// booking is the Nth event of an account.
type booking struct {
	Account string
	N       int
}

func newMove(t *testing.T) *move {
	t.Parallel()
	m := &move{shop: &shop{t: t, topic: testkit.Topic(t, 3), kafka: kafka.Connection{Brokers: testkit.Kafka(t)}}}
	m.consumers = [3]string{testkit.Group(t), testkit.Group(t), testkit.Group(t)}
	m.db, m.dsn = testkit.MigratedDatabase(t)
	testkit.MakeTopic(t, m.kafka.Brokers, m.topic+".dlq", 1)
	testkit.Exec(t, m.db, "create table effect (id serial, consumer text, account text, n integer)")
	var err error
	m.writer, err = outbox.NewContextPublisher(outbox.PublisherConfig{}, nil)
	require.NoError(t, err)
	return m
}

func (m *move) booked() handlers.Event[booking] {
	return handlers.Event[booking]{Topic: m.topic, Type: "booked", Aggregate: "account", AggregateID: func(b booking) string { return b.Account }}
}

func (m *move) book(account string, n int) {
	assert.NoError(m.t, outbox.JoinTx(context.Background(), m.db, func(ctx context.Context, _ *sql.Tx) error {
		return m.booked().Publish(ctx, m.writer, booking{account, n}, event.WithID(fmt.Sprint(account, "-", n)))
	}))
}

func (m *move) startOld() (stop func()) {
	stop = m.start(pipeline.Config{Broker: pipeline.Postgres})
	m.awaitCount(len(m.consumers), "select count(reader) from millrace.inbox_lag")
	return stop
}

// startNew lets records reach Kafka before the consumers start, with the setting that would skip those records.
func (m *move) startNew() {
	m.startRelay()
	m.awaitCount(1, "select least(count(kafka_offset), 1) from millrace.outbox_receipt")
	m.start(pipeline.Config{Brokers: m.kafka.Brokers, Subscriber: kafka.SubscriberConfig{Start: kafka.StartNewest}})
}

func (m *move) start(config pipeline.Config) (stop func()) {
	config.Upkeep.Mode, config.ReplayInterval = pipeline.UpkeepOff, 100*time.Millisecond
	config.Retry.MaxRetries, config.Park = middleware.NoRetries, middleware.Park{MaxRounds: 5, MinDelay: time.Hour, MaxDelay: time.Hour}
	p, err := pipeline.Open(m.t.Context(), m.dsn+"&pool_max_conns=4", config, watermill.NopLogger{})
	require.NoError(m.t, err)
	single, batch, slice := m.consumers[0], m.consumers[1], m.consumers[2]
	require.NoError(m.t, errors.Join(
		p.Consume(single, handlers.ConsumerConfig{}, m.booked().On(m.handler(single))),
		p.Consume(batch, handlers.ConsumerConfig{Batch: 8}, m.booked().On(m.handler(batch))),
		p.Consume(slice, handlers.ConsumerConfig{}, m.booked().OnSlice(func(ctx context.Context, tx *sql.Tx, items []handlers.Item[booking]) error {
			for _, item := range items {
				if err := m.handler(slice)(ctx, tx, item.Value); err != nil {
					return item.Fail(err)
				}
			}
			return nil
		}))))
	return testkit.Run(m.t, p)
}

func (m *move) handler(consumer string) func(context.Context, *sql.Tx, booking) error {
	return func(ctx context.Context, tx *sql.Tx, b booking) error {
		m.slow.RLock()
		defer m.slow.RUnlock()
		switch {
		case m.mended.Load():
		case b.Account == "parked" && b.N == 1:
			return errors.New("not yet")
		case b.Account == "dead":
			return event.Permanent(errors.New("a bug"))
		}
		_, err := tx.ExecContext(ctx, "insert into effect (consumer, account, n) values ($1, $2, $3)", consumer, b.Account, b.N)
		return err
	}
}

func (m *move) toKafka(timeout time.Duration) (switchover.KafkaSwitched, error) {
	return switchover.SwitchToKafka(m.t.Context(), m.db, switchover.KafkaSwitchConfig{Kafka: m.kafka, Timeout: timeout}, by)
}

// awaitMore waits for n further effects.
func (m *move) awaitMore(n int) {
	n += testkit.Scan[int](m.t, m.db, "select count(*) from effect")
	m.awaitCount(n, fmt.Sprintf("select least(count(*), %d) from effect", n))
}

// judge expects each event once in each consumer, in the order of its account, and a balanced ledger.
func (m *move) judge(events int) {
	m.awaitAllSent()
	promise := testkit.Promise(m.t)
	testkit.Eventually(promise, func() bool {
		return testkit.Scan[int](m.t, m.db, "select count(distinct (consumer, account, n)) from effect") == events*len(m.consumers)
	}, patience, 5*tick, "an effect is lost")
	records := len(testkit.ReadTopic(m.t, m.topic))
	m.awaitCount(records*len(m.consumers), "select coalesce(sum(next_offset), 0) from millrace.inbox_offset")
	require.Empty(promise, testkit.Column[string](m.t, m.db, `select e::text
		from (select *, row_number() over (partition by consumer, account order by id) as place from effect) e where n <> place`))
	report := m.reconcile()
	require.True(promise, report.Balanced, "%+v", report.Anomalies)
	require.EqualValues(m.t, events, report.States[reconciliation.StateDone], report.States)
	m.t.Logf("%d events, of which %d went through Kafka", events, records)
}

func TestSwitchToKafkaUnderLoad(t *testing.T) {
	testkit.AsInReadme(t)
	m := newMove(t)
	stopFirst, stopSecond := m.startOld(), m.startOld()
	m.book("parked", 1)
	m.book("parked", 2)
	m.book("dead", 1)
	require.NoError(t, outbox.JoinTx(t.Context(), m.db, func(ctx context.Context, _ *sql.Tx) error {
		return m.booked().Schedule(ctx, m.writer, "timer", time.Now().Add(time.Hour), booking{"timer", 1})
	}))
	m.awaitCount(9, "select count(*) from millrace.inbox where state in ('parked', 'blocked', 'dead')")
	written := 0
	stopLoad := m.background(func(ctx context.Context) {
		const accounts = 10
		for pace := time.Tick(10 * time.Millisecond); ctx.Err() == nil; written++ {
			<-pace
			m.book(fmt.Sprint("busy", written%accounts), written/accounts+1)
		}
	})
	m.awaitMore(300)

	// The consumers are behind when the switch begins.
	m.slow.Lock()
	release := sync.OnceFunc(m.slow.Unlock)
	defer release()
	m.awaitCount(3, "select count(*) from millrace.inbox_lag where lag > 50")
	switched := make(chan error, 1)
	go func() {
		_, err := m.toKafka(patience)
		switched <- err
	}()
	m.awaitCount(0, "select count(*) from (select from millrace.outbox_shard for key share skip locked) free")
	release()
	require.NoError(t, <-switched)
	require.Zero(testkit.Promise(t), testkit.Scan[int](t, m.db, `select count(*) from millrace.outbox_status o
		where topic = $1 and state = 'sent' and (select count(*) from millrace.inbox i where i.event_id = o.event_id) < 3`, m.topic))

	stopFirst()
	m.book("parked", 3)
	m.startNew()
	m.awaitMore(300)
	stopSecond()
	stopLoad()

	m.mended.Store(true)
	store, err := inbox.NewStore(m.db, inbox.Config{})
	require.NoError(t, err)
	for _, consumer := range m.consumers {
		require.NoError(t, store.Replay(t.Context(), consumer, "dead-1", by))
	}
	testkit.Exec(t, m.db, "update millrace.inbox set due_at = millrace.clock() where state = 'parked' and event_id = 'parked-1'")
	require.NoError(t, outbox.JoinTx(t.Context(), m.db, func(ctx context.Context, _ *sql.Tx) error {
		_, err := m.booked().Move(ctx, m.writer, "timer", time.Now())
		return err
	}))
	m.awaitCount(0, "select count(*) from millrace.outbox_timer")
	m.judge(written + 5)
}

// A relay dies between its append and its receipts. Another append arrives when the switch has read the log's ends.
func TestAppendsWithoutReceiptsTakeEffectOnce(t *testing.T) {
	m := newMove(t)
	m.start(pipeline.Config{Broker: pipeline.Postgres, ConsumeOnly: true})
	m.awaitCount(3, "select count(reader) from millrace.inbox_lag")
	for n := range 4 {
		m.book("a", n+1)
	}
	testkit.Exec(t, m.db, appendSQL, m.topic, 0, "a-1")
	late := testkit.Begin(t, m.db)
	testkit.Exec(t, late, appendSQL, m.topic, 1, "a-2")

	switched, err := m.toKafka(patience)
	require.NoError(t, err)
	require.EqualValues(t, 4, switched.Unsent)
	require.NoError(t, late.Commit())
	m.startNew()
	m.judge(4)
}

func TestRelaysContinueAfterASwitchHasGivenUp(t *testing.T) {
	m := newMove(t)
	m.startOld()
	m.book("a", 1)
	m.awaitAllSent()
	testkit.Exec(t, m.db, readingSQL, "stuck", m.topic)
	testkit.Exec(t, m.db, "update millrace.outbox_log set at = at + interval '1 hour'") // so the consumer does not look far behind

	switched, err := m.toKafka(time.Second)
	require.ErrorIs(t, err, switchover.ErrBrokerStays)
	require.ErrorContains(t, err, "after 1s, consumer stuck has 1 unread event")
	require.False(t, switched.Changed)
	m.book("a", 2)
	m.awaitAllSent()
	m.awaitCount(6, "select count(*) from effect")
}
