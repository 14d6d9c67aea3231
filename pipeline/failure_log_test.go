package pipeline_test

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/pipeline"
)

// floodLimit is the number of similar lines that a consumer logs in a minute.
const floodLimit = 10

var (
	numbers    = handlers.Event[int]{Topic: "numbers", Type: "number"}
	forADay    = middleware.Park{For: 24 * time.Hour, MinDelay: time.Hour, MaxDelay: time.Hour} // no round comes during a test
	quickRetry = middleware.Retry{InitialInterval: time.Millisecond, MaxInterval: time.Millisecond}
)

// watchedService is a pipeline on PostgreSQL alone, with its log.
type watchedService struct {
	*pipeline.Pipeline
	t   *testing.T
	db  *sql.DB
	log *testkit.Log
}

func newWatchedService(t *testing.T, config pipeline.Config) *watchedService {
	s := &watchedService{t: t, db: testkit.Migrated(t), log: &testkit.Log{}}
	config.Broker, config.Retry, config.NoDeadLetterRecords = pipeline.Postgres, quickRetry, true
	var err error
	s.Pipeline, err = pipeline.New(s.db, config, s.log)
	require.NoError(t, err)
	return s
}

// onOwnRouter runs the pipeline, and a handler on the user's own router.
func (s *watchedService) onOwnRouter(config handlers.ConsumerConfig, handler message.NoPublishHandlerFunc, chain ...message.HandlerMiddleware) {
	subscriber, err := s.SubscriberWith("books", config)
	require.NoError(s.t, err)
	router := message.NewDefaultRouter(watermill.NopLogger{})
	router.AddConsumerHandler("books", numbers.Topic, subscriber, handler).AddMiddleware(chain...)
	testkit.Run(s.t, s)
	testkit.Run(s.t, router)
}

// publish writes that many events, each with a key of its own.
func (s *watchedService) publish(events int) {
	testkit.Exec(s.t, s.db, "select millrace.publish($1, $2, to_jsonb(n), 'number', gen_random_uuid()::text) from generate_series(1, $3::int) n",
		numbers.Topic, numbers.Type, events)
}

func (s *watchedService) awaitRows(state string, rows int) {
	s.t.Helper()
	count := func() int {
		return testkit.Scan[int](s.t, s.db, "select count(*) from millrace.inbox where state = $1", state)
	}
	require.Eventually(s.t, func() bool { return count() == rows }, patience, 10*time.Millisecond)
}

func (s *watchedService) awaitLine(pattern string) {
	s.t.Helper()
	require.Eventually(s.t, func() bool { return len(s.log.Errors(pattern)) > 0 }, patience, 10*time.Millisecond)
}

// stacks closes the pipeline, and counts the lines whose stack names panicInTeamsCode.
func (s *watchedService) stacks() int {
	require.NoError(s.t, s.Close())
	return len(s.log.Matching(func(line string) bool { return strings.Contains(line, "panicInTeamsCode") }))
}

//go:noinline
func panicInTeamsCode() { panic("no customer") }

// panicsTwice returns a function that succeeds from its third call on.
func panicsTwice() func() error {
	var calls atomic.Int32
	return func() error {
		if calls.Add(1) <= 2 {
			panicInTeamsCode()
		}
		return nil
	}
}

func TestADeliveryWithPanicsLogsOneStackAlthoughItsRetrySucceeds(t *testing.T) {
	t.Parallel()
	for name, start := range map[string]func(*watchedService, func() error){
		"Consume": func(s *watchedService, work func() error) {
			require.NoError(s.t, s.Consume("books", handlers.ConsumerConfig{}, numbers.On(func(context.Context, *sql.Tx, int) error { return work() })))
			testkit.Run(s.t, s)
		},
		"Middleware": func(s *watchedService, work func() error) {
			s.onOwnRouter(handlers.ConsumerConfig{}, func(*message.Message) error { return work() }, s.Middleware)
		},
		"own chain": func(s *watchedService, work func() error) {
			s.onOwnRouter(handlers.ConsumerConfig{}, func(*message.Message) error { return work() }, middleware.DeadLetter{DB: s.db, Logger: s.log}.Middleware,
				quickRetry.Middleware, middleware.Recoverer, middleware.Dedup{DB: s.db}.Middleware)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newWatchedService(t, pipeline.Config{})
			start(s, panicsTwice())
			s.publish(1)
			s.awaitRows("done", 1)
			require.Equal(t, 1, s.stacks())
		})
	}
}

func TestEachEventThatIsParkedAfterAPanicLogsOneStack(t *testing.T) {
	t.Parallel()
	const events = 3 * floodLimit
	s := newWatchedService(t, pipeline.Config{Park: forADay})
	require.NoError(t, s.Consume("books", handlers.ConsumerConfig{}, numbers.On(func(context.Context, *sql.Tx, int) error {
		panicInTeamsCode()
		return nil
	})))
	testkit.Run(t, s)
	s.publish(events)
	s.awaitRows("parked", events)
	require.Equal(t, events, s.stacks())
}

func TestAPanicThatBeginsInALaterRoundLogsOneStack(t *testing.T) {
	t.Parallel()
	const rounds = 5
	park := middleware.Park{MaxRounds: rounds, MinDelay: time.Millisecond, MaxDelay: time.Millisecond}
	s := newWatchedService(t, pipeline.Config{Park: park, ReplayInterval: 10 * time.Millisecond})
	var calls atomic.Int32
	noRetries := handlers.ConsumerConfig{Retry: &middleware.Retry{MaxRetries: middleware.NoRetries}}
	require.NoError(t, s.Consume("books", noRetries, numbers.On(func(context.Context, *sql.Tx, int) error {
		switch call := calls.Add(1); {
		case call == 1:
			return errors.New("HTTP 503")
		case call < rounds:
			panicInTeamsCode()
		}
		return nil
	})))
	testkit.Run(t, s)
	s.publish(1)
	s.awaitRows("done", 1)
	require.Equal(t, 1, s.stacks())
}

func TestAFloodOfPanicsWhoseRetriesSucceedIsLimited(t *testing.T) {
	t.Parallel()
	const events = 3 * floodLimit
	s := newWatchedService(t, pipeline.Config{})
	var tried sync.Map
	require.NoError(t, s.Consume("books", handlers.ConsumerConfig{}, numbers.On(func(_ context.Context, _ *sql.Tx, n int) error {
		if _, again := tried.LoadOrStore(n, true); !again {
			panicInTeamsCode()
		}
		return nil
	})))
	testkit.Run(t, s)
	s.publish(events)
	s.awaitRows("done", events)
	require.Equal(t, floodLimit, s.stacks())
}

func TestAPanicThatOnlyASliceCausesLogsItsStack(t *testing.T) {
	t.Parallel()
	const events = 40 // the first 16 events after a start share no slice
	s := newWatchedService(t, pipeline.Config{})
	require.NoError(t, s.Consume("books", handlers.ConsumerConfig{}, numbers.OnSlice(func(_ context.Context, _ *sql.Tx, items []handlers.Item[int]) error {
		if len(items) > 1 {
			panicInTeamsCode()
		}
		return nil
	})))
	testkit.Run(t, s)
	const roundLimit = 10
	for round := 1; len(s.log.Errors("a slice has panicked")) == 0; round++ {
		require.Less(t, round, roundLimit, "no line names the panic")
		s.publish(events)
		s.awaitRows("done", round*events)
	}
	require.Positive(t, s.stacks())
}

func TestAListenersPanicLogsItsStack(t *testing.T) {
	t.Parallel()
	s := newWatchedService(t, pipeline.Config{})
	require.NoError(t, s.Listen(numbers.Listen(func(context.Context, int) error {
		panicInTeamsCode()
		return nil
	})))
	testkit.Run(t, s)
	require.Eventually(t, func() bool { // a listener gets only the events after its start
		s.publish(1)
		return len(s.log.Errors("A listener has failed")) > 0
	}, patience, 100*time.Millisecond)
	require.Positive(t, s.stacks())
}

func TestParkingUnderConsumeLogsErrorsUpToALimit(t *testing.T) {
	t.Parallel()
	const events = 3 * floodLimit
	failure := errors.New("no such column")
	for err, lines := range map[error]int{failure: floodLimit, event.RetryAfter(failure, time.Hour): 0} {
		s := newWatchedService(t, pipeline.Config{Park: forADay})
		require.NoError(t, s.Consume("books", handlers.ConsumerConfig{}, numbers.On(func(context.Context, *sql.Tx, int) error { return err })))
		stop := testkit.Run(t, s)
		s.publish(events)
		s.awaitRows("parked", events)
		stop()
		require.Len(t, s.log.Errors("its event is parked: no such column"), lines)
	}
}

func TestAHandlerThatAlwaysSucceedsAfterHandlerTimeoutHasOneRound(t *testing.T) {
	t.Parallel()
	for noTransaction, attempts := range map[bool]int{true: 1, false: 4} {
		s := newWatchedService(t, pipeline.Config{})
		var calls atomic.Int32
		s.onOwnRouter(handlers.ConsumerConfig{NoTransaction: noTransaction, HandlerTimeout: 200 * time.Millisecond}, func(msg *message.Message) error {
			calls.Add(1)
			<-msg.Context().Done()
			return nil
		}, s.Middleware)
		s.publish(1)
		s.awaitRows("dead", 1)
		require.EqualValues(t, attempts, calls.Load())
		require.Eventually(t, func() bool { return len(s.log.Errors("HandlerTimeout")) > 0 }, patience, 10*time.Millisecond)
	}
}

func TestAChainOfYourOwnNeverIgnoresParkFor(t *testing.T) {
	t.Parallel()
	for name, link := range map[string]func(*sql.DB) message.HandlerMiddleware{
		"DeadLetter": func(db *sql.DB) message.HandlerMiddleware { return middleware.DeadLetter{DB: db}.Middleware },
		"Dedup":      func(db *sql.DB) message.HandlerMiddleware { return middleware.Dedup{DB: db}.Middleware },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newWatchedService(t, pipeline.Config{Park: forADay})
			var calls atomic.Int32
			s.onOwnRouter(handlers.ConsumerConfig{}, func(*message.Message) error {
				calls.Add(1)
				return errors.New("HTTP 503")
			}, link(s.db))
			s.publish(1)
			s.awaitLine("Park.For .* does not reach a chain of your own")
			require.Zero(t, calls.Load())
		})
	}
}

func TestAnEmptyParkTurnsParkForOffForAChainOfYourOwn(t *testing.T) {
	t.Parallel()
	s := newWatchedService(t, pipeline.Config{Park: forADay})
	s.onOwnRouter(handlers.ConsumerConfig{Park: &middleware.Park{}}, func(*message.Message) error { return errors.New("HTTP 503") },
		middleware.DeadLetter{DB: s.db}.Middleware, middleware.Dedup{DB: s.db}.Middleware)
	s.publish(1)
	s.awaitRows("dead", 1)
	require.Empty(t, s.log.Errors("A setting is ignored"))
}
