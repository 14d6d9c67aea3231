//go:build full

package failover_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

// shop has two replicas, one on each driver. Both write and consume all the time.
type shop struct {
	t            *testing.T
	topic, group string
	log          testkit.Log

	mu      sync.Mutex
	answers map[string]error // by order, which is "writer/number"
	mailed  map[string]bool  // by a handler without a transaction
}

func TestTwentyFailoversWhileRequestsTimeOut(t *testing.T) {
	for _, broker := range []string{"kafka", "postgres"} {
		t.Run(broker, func(t *testing.T) {
			t.Parallel()
			pair := newPair(t)
			testkit.Exec(t, pair.DB, "create table effect (seq bigserial, id text)")
			s := &shop{t: t, topic: "orders", group: testkit.Group(t), answers: map[string]error{}, mailed: map[string]bool{}}
			defer func() {
				if t.Failed() {
					t.Log(s.log.String())
				}
			}()
			config := pipeline.Config{Broker: pipeline.Postgres}
			if broker == "kafka" {
				config, s.topic = pipeline.Config{Brokers: testkit.Kafka(t)}, testkit.Topic(t, 2)
			}
			config.CloseTimeout = 5 * time.Second
			onPGX, err := pipeline.Open(t.Context(), pair.DSN, config, &s.log)
			require.NoError(t, err)
			onPQ, err := pipeline.New(testkit.Open(t, "postgres", pair.DSN), config, &s.log)
			require.NoError(t, err)
			writing, stopWriting := context.WithCancel(t.Context())
			var writers sync.WaitGroup
			defer writers.Wait()
			defer stopWriting()
			for driver, p := range map[string]*pipeline.Pipeline{"pgx": onPGX, "postgres": onPQ} {
				defer s.run(p)()
				writers.Go(func() { s.write(writing, p, driver, true) })
				writers.Go(func() { s.write(writing, p, "publish on "+driver, false) })
			}

			var recoveries []time.Duration
			s.awaitFlow(pair.DB)
			for range 20 {
				pair.CutOff()
				for _, driver := range drivers {
					before := s.count(driver+"/", outbox.ErrOutcomeUnknown)
					testkit.Eventually(t, func() bool { return s.count(driver+"/", outbox.ErrOutcomeUnknown) > before }, patience, tick, "no COMMIT times out on "+driver)
				}
				pair.FailOver()
				promoted := time.Now()
				s.awaitFlow(pair.DB)
				recoveries = append(recoveries, time.Since(promoted).Round(100*time.Millisecond))
				pair.NewStandby()
			}
			stopWriting()
			writers.Wait()
			s.judge(pair.DB, broker)
			slices.Sort(recoveries)
			t.Logf("%d confirmed, %d unknown; from a promotion to the effect of a later event: %v", s.count("", nil), s.count("", outbox.ErrOutcomeUnknown), recoveries)
		})
	}
}

// run starts the pipeline, and a team's router with a handler of each mode.
func (s *shop) run(p *pipeline.Pipeline) (stop func()) {
	router := message.NewDefaultRouter(&s.log)
	router.AddMiddleware(p.Middleware)
	for _, name := range []string{"bill", "mail"} {
		subscriber, err := p.SubscriberWith(s.group+name, handlers.ConsumerConfig{NoTransaction: name == "mail"})
		require.NoError(s.t, err)
		router.AddConsumerHandler(name, s.topic, subscriber, s.handle)
	}
	stopPipeline, stopRouter := testkit.Run(s.t, p), testkit.Run(s.t, router)
	return func() {
		stopRouter()
		stopPipeline()
	}
}

func (s *shop) handle(msg *message.Message) error {
	if tx, ok := event.TxFromContext(msg.Context()); ok {
		_, err := tx.ExecContext(msg.Context(), "insert into effect (id) values ($1)", string(msg.Payload))
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mailed[string(msg.Payload)] = true
	return nil
}

// write publishes orders with one key until ctx ends. Each transaction has half a second.
func (s *shop) write(ctx context.Context, p *pipeline.Pipeline, writer string, inTransaction bool) {
	for n, next := 0, time.Tick(200*time.Millisecond); ctx.Err() == nil; n++ {
		<-next
		id := fmt.Sprintf("%s/%06d", writer, n)
		publish := func(ctx context.Context, _ *sql.Tx) error {
			msg := message.NewMessageWithContext(ctx, watermill.NewUUID(), []byte(id))
			msg.Metadata.Set(event.PartitionKeyKey, writer)
			return p.Publisher().Publish(s.topic, msg)
		}
		request, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
		var err error
		if inTransaction {
			err = p.JoinTx(request, publish)
		} else {
			err = publish(request, nil)
		}
		cancel()
		s.mu.Lock()
		s.answers[id] = err
		s.mu.Unlock()
	}
}

func (s *shop) count(prefix string, answer error) (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, err := range s.answers {
		if strings.HasPrefix(id, prefix) && errors.Is(err, answer) {
			n++
		}
	}
	return n
}

// awaitFlow waits until an event of each writer, written after the call, has taken effect.
func (s *shop) awaitFlow(db *sql.DB) {
	last := testkit.Scan[int](s.t, db, "select coalesce(max(position), 0) from millrace.outbox")
	testkit.AwaitQuery(s.t, db, 4, patience, 100*time.Millisecond, `select count(distinct partition_key)
		from millrace.outbox join millrace.inbox using (event_id) where position > $1 and consumer = $2`, last, s.group+"bill")
}

func (s *shop) judge(db *sql.DB, broker string) {
	stored := testkit.Column[string](s.t, db, "select convert_from(payload, 'UTF8') from millrace.outbox order by 1")
	testkit.AwaitQuery(s.t, db, true, patience, 100*time.Millisecond, "select count(*) >= $1 from millrace.inbox where state = 'done'", 2*len(stored))
	s.mu.Lock()
	defer s.mu.Unlock()
	t := testkit.Promise(s.t)
	for id, err := range s.answers {
		if _, kept := slices.BinarySearch(stored, id); !errors.Is(err, outbox.ErrOutcomeUnknown) {
			require.Equal(t, err == nil, kept, "%s was answered with %v", id, err)
		}
	}
	require.Equal(t, stored, slices.Sorted(maps.Keys(s.mailed)), "an event is stored twice, or a handler has seen a lost one")
	effects := testkit.Column[string](t, db, "select id from effect order by split_part(id, '/', 1), seq")
	require.Equal(t, stored, slices.Sorted(slices.Values(effects)))
	require.IsIncreasing(t, slices.DeleteFunc(effects, func(id string) bool { return s.answers[id] != nil }))
	if broker == "kafka" {
		sent := map[string]bool{}
		for _, record := range testkit.ReadTopic(t, s.topic) {
			sent[string(record.Value)] = true
		}
		require.Equal(t, stored, slices.Sorted(maps.Keys(sent)))
	}
}
