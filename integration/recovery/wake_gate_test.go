//go:build gate

package recovery_test

import (
	"context"
	"database/sql"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/pipeline"
)

// parkSQL stores $4 events, each with a key of its own, as a quarter of an hour of errDown leaves them. They are due in 4 minutes.
const parkSQL = `with parked as (
	insert into millrace.inbox (consumer, topic, event_id, state, due_at, updated_at, rounds, attempts, error_class, fingerprint,
	                            payload, payload_hash, headers, record_key, key_hash, sequence, record_time)
	select $1, $2, id, 'parked', now() + interval '4 minutes', now() - interval '10 seconds', 9, 40, 'transient', $5,
	       '{}', sha256('{}'), jsonb_build_object('event_id', id, 'event_type', 'queued'), id::bytea, sha256(id::bytea),
	       nextval('millrace.inbox_sequence'), now()
	  from generate_series(1, $4::int) n, concat($3::text, n) id
	returning consumer, topic, event_id, key_hash
), keys as (
	insert into millrace.inbox_key (consumer, topic, key_hash) select consumer, topic, key_hash from parked
)
insert into millrace.inbox_call (consumer, event_id, deaths, since) select consumer, event_id, 0, now() - interval '15 minutes' from parked`

// park stores events whose ids are the prefix and a number from 1.
func (s *service) park(prefix string, events int) {
	testkit.Exec(s.t, s.db, parkSQL, s.consumer, s.queued.Topic, prefix, events, inbox.Fingerprint(inbox.ClassTransient, errDown.Error()))
}

func (s *service) change(id, set string) {
	testkit.Exec(s.t, s.db, "update millrace.inbox set "+set+" where event_id like $1", id)
}

// awaitDone waits for less time than the events of park do.
func (s *service) awaitDone(events int) {
	s.t.Helper()
	require.Eventually(s.t, func() bool { return s.count("millrace.inbox where state = 'done'") >= events }, 3*time.Minute, 20*time.Millisecond)
}

// newConsumingService has processes with only a consumer's privileges.
func newConsumingService(t *testing.T, broker pipeline.Broker) *service {
	s := newService(t, broker)
	s.dsn = testkit.As(t, s.dsn, migrations.Consumer, migrations.Writer)
	s.config.ConsumeOnly = true
	return s
}

// startOwnRouter starts a process with a team's router. Without a chain, that has the pipeline's Middleware.
func (s *service) startOwnRouter(config handlers.ConsumerConfig, handler message.NoPublishHandlerFunc, chain ...message.HandlerMiddleware) (stop func()) {
	p, err := pipeline.Open(s.t.Context(), s.dsn, s.config, watermill.NopLogger{})
	require.NoError(s.t, err)
	s.t.Cleanup(func() { require.NoError(s.t, p.Close()) })
	subscriber, err := p.SubscriberWith(s.consumer, config)
	require.NoError(s.t, err)
	if chain == nil {
		chain = append(chain, p.Middleware)
	}
	router := message.NewDefaultRouter(watermill.NopLogger{})
	router.AddConsumerHandler("work", s.queued.Topic, subscriber, handler).AddMiddleware(chain...)
	testkit.Run(s.t, p)
	return testkit.Run(s.t, router)
}

// way starts a process whose work succeeds.
type way func(s *service) (stop func())

func succeed(*message.Message) error { return nil }

func ownRouter(config handlers.ConsumerConfig) way {
	return func(s *service) func() { return s.startOwnRouter(config, succeed) }
}

func consume(config handlers.ConsumerConfig, route func(*service) handlers.Route) way {
	return func(s *service) func() { return s.start(config, route(s)) }
}

func TestOneSuccessWakesAllEventsWithItsErrorAndNoOthers(t *testing.T) {
	t.Parallel()
	const alike = 40
	for name, start := range map[string]way{
		"Middleware": ownRouter(handlers.ConsumerConfig{}),
		"Batch": func(s *service) func() {
			s.config.Batch = 8
			return s.startOwnRouter(handlers.ConsumerConfig{}, succeed)
		},
		"at-least-once mode": ownRouter(handlers.ConsumerConfig{NoTransaction: true, Park: &middleware.Park{MinDelay: time.Second}}),
		"Call":               consume(handlers.ConsumerConfig{}, (*service).call),
		"For":                consume(handlers.ConsumerConfig{Park: &middleware.Park{For: time.Hour}}, (*service).handler),
	} {
		for brokerName, broker := range brokers {
			t.Run(name+"/"+brokerName, func(t *testing.T) {
				t.Parallel()
				s := newConsumingService(t, broker)
				s.park("alike", alike)
				s.change("alike1", "due_at = now()")
				for id, set := range map[string]string{
					"other error":    "fingerprint = 'other'",
					"other topic":    "topic = 'other'",
					"other consumer": "consumer = 'other'",
					"claimed":        "claim = 1, claimed_until = due_at",
					"longer pause":   "due_at = now() + interval '1 hour'",
				} {
					s.park(id, 1)
					s.change(id+"1", set)
				}
				const othersSQL = "select concat(event_id, state, due_at) from millrace.inbox where event_id not like 'alike%' order by 1"
				others := testkit.Column[string](t, s.db, othersSQL)

				stop := start(s)
				s.awaitDone(alike)
				stop()
				require.Equal(t, others, testkit.Column[string](t, s.db, othersSQL))
			})
		}
	}
}

func TestCountedRoundsOwnDelaysAndRequestedWaitsAreNotCutShort(t *testing.T) {
	t.Parallel()
	counted := &middleware.Park{MaxRounds: 400}
	slices := func(s *service) handlers.Route {
		return s.queued.OnSlice(func(context.Context, *sql.Tx, []handlers.Item[job]) error { return nil })
	}
	for name, start := range map[string]way{
		"MaxRounds":          ownRouter(handlers.ConsumerConfig{Park: counted}),
		"MinDelay":           ownRouter(handlers.ConsumerConfig{Park: &middleware.Park{MinDelay: 2 * time.Second}}),
		"MaxDelay":           ownRouter(handlers.ConsumerConfig{Park: &middleware.Park{MaxDelay: time.Hour}}),
		"a call's MaxRounds": consume(handlers.ConsumerConfig{Park: counted}, (*service).call),
		"On":                 consume(handlers.ConsumerConfig{Park: counted}, (*service).handler),
		"OnSlice":            consume(handlers.ConsumerConfig{Park: counted}, slices),
		"own chain": func(s *service) func() {
			return s.startOwnRouter(handlers.ConsumerConfig{}, succeed,
				middleware.DeadLetter{DB: s.db, Park: *counted}.Middleware, middleware.Dedup{DB: s.db}.Middleware)
		},
		"one failed round": func(s *service) func() {
			s.change("alike1", "rounds = 0")
			return s.startOwnRouter(handlers.ConsumerConfig{}, succeed)
		},
		"RetryAfter": func(s *service) func() {
			s.change("%", "error_class = 'retry_after'")
			return s.startOwnRouter(handlers.ConsumerConfig{}, succeed)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newConsumingService(t, pipeline.Postgres)
			s.park("alike", 4)
			s.change("alike1", "due_at = now()")
			const waitingSQL = "select concat(event_id, due_at) from millrace.inbox where event_id <> 'alike1' order by 1"
			waiting := testkit.Column[string](t, s.db, waitingSQL)

			stop := start(s)
			s.awaitDone(1)
			stop() // it waits for the delivery's end
			require.Equal(t, waiting, testkit.Column[string](t, s.db, waitingSQL))
		})
	}
}

func TestASuccessWakesTheTwoLastEventsAndLeavesThemTheShortestPause(t *testing.T) {
	t.Parallel()
	s := newConsumingService(t, pipeline.Postgres)
	s.park("alike", 10)
	s.change("%", "updated_at = now() + interval '200 seconds'") // so that no woken event becomes due during the test
	s.change("alike1", "due_at = now()")
	s.change("alike4", "due_at = due_at + interval '1 second'")
	s.change("alike7", "due_at = due_at + interval '2 seconds'")
	stop := s.startOwnRouter(handlers.ConsumerConfig{}, succeed)
	s.awaitDone(1)
	stop()
	woken := testkit.Column[string](t, s.db, "select event_id from millrace.inbox where due_at = updated_at + interval '1 second' order by 1")
	require.Equal(t, []string{"alike4", "alike7"}, woken)
	require.Equal(t, 7, s.count("millrace.inbox where due_at > updated_at + interval '30 seconds'"))
}

func TestAnEventThatKeepsFailingWithTheSameErrorDoesNotEndTheWave(t *testing.T) {
	t.Parallel()
	s := newConsumingService(t, pipeline.Postgres)
	s.park("alike", 40)
	s.change("alike1", "due_at = now()")
	s.change("alike2", "due_at = due_at + interval '1 second'")
	s.startOwnRouter(handlers.ConsumerConfig{Retry: &middleware.Retry{MaxRetries: middleware.NoRetries}}, func(msg *message.Message) error {
		if msg.UUID == "alike2" {
			return errDown
		}
		return nil
	})
	s.awaitDone(39)
	testkit.AwaitQuery(t, s.db, 1, patience, 20*time.Millisecond, "select count(*) from millrace.inbox where state = 'parked' and rounds > 9")
}

func TestAWakeDoesNotWaitForALockedEvent(t *testing.T) {
	t.Parallel()
	s := newConsumingService(t, pipeline.Postgres)
	s.park("alike", 10)
	s.change("alike1", "due_at = now()")
	s.change("alike2", "due_at = due_at + interval '1 second'")
	tx, err := s.db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	testkit.Exec(t, tx, "select from millrace.inbox where event_id = 'alike2' for update")
	s.startOwnRouter(handlers.ConsumerConfig{}, succeed)
	s.awaitDone(9)
	require.NoError(t, tx.Rollback())
}

// A slow machine only lowers the rates of these two tests.

func TestWokenEventsObeyTheRateLimit(t *testing.T) {
	t.Parallel()
	const events, perSecond = 16, 5
	s := newConsumingService(t, pipeline.Postgres)
	s.park("alike", events)
	s.change("alike1", "due_at = now()")
	began := time.Now()
	s.start(handlers.ConsumerConfig{RateLimit: handlers.RateLimit{Events: perSecond}}, s.call())
	s.awaitDone(events)
	require.GreaterOrEqual(t, time.Since(began), (events-1)*time.Second/perSecond)
}

func TestEarlyRoundsWaitForAnOpenBreaker(t *testing.T) {
	t.Parallel()
	const events, triesToOpen, workers, trials = 24, 20, 4, 8
	s := newConsumingService(t, pipeline.Postgres)
	s.park("alike", events)
	s.change("%", "due_at = now(), rounds = 2, attempts = 3")
	testkit.Exec(t, s.db, "update millrace.inbox_call set since = now() - interval '8 seconds'") // so the probe's pause is a second
	var calls atomic.Int64
	began := time.Now()
	s.start(handlers.ConsumerConfig{Parallelism: workers}, handlers.Call(s.queued, "send", func(context.Context, string, job) (bool, error) {
		if calls.Add(1) <= triesToOpen+workers+trials {
			return false, errDown
		}
		return true, nil
	}, nil))
	s.awaitDone(events)
	require.GreaterOrEqual(t, time.Since(began), trials*time.Second)
}

func TestAnEventWithRetryAfterIsNoProbe(t *testing.T) {
	t.Parallel()
	s := newConsumingService(t, pipeline.Postgres)
	s.park("alike", 1)
	s.change("%", "due_at = now()")
	s.startOwnRouter(handlers.ConsumerConfig{}, func(*message.Message) error { return event.RetryAfter(errDown, time.Hour) })
	testkit.AwaitQuery(t, s.db, 60, patience, 20*time.Millisecond,
		"select round(extract(epoch from due_at - updated_at) / 60)::int from millrace.inbox")
}
