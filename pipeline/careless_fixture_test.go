package pipeline_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	stock "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/pipeline"
)

// An event of a careless service is a number. The first call for a slow event lasts until it is interrupted.
const (
	slowEvent      = 20 // the first 16 events after a start share no slice
	lastEvent      = slowEvent + 1
	otherSlowEvent = 30 // for a second partition
)

// longPatience is the wait for a step that can follow a takeover or a rebalance.
const longPatience = 4 * patience

// forceCancelAfter is a careless service's CloseTimeout and HandOverTimeout.
const forceCancelAfter = 500 * time.Millisecond

var (
	errInterrupted  = errors.New("the call was interrupted")
	carelessBrokers = map[string]pipeline.Broker{"Kafka": "", "PostgreSQL": pipeline.Postgres}
)

// careless is a consumer that hides the error of an interrupted call.
type careless struct {
	way     string // first, second, chain, consume, batch or slice
	poisons bool   // a PoisonQueue takes the error; otherwise the handler drops it
	parked  bool   // the slow event has failed once, and comes from the inbox

	name               string
	began, interrupted chan struct{} // each gets a value for each slow call

	mu      sync.Mutex
	tries   map[int]int  // of the slow events
	effects map[int]bool // the events whose calls have succeeded
}

func (c *careless) String() string {
	return fmt.Sprintf("%s, poisons: %t, parked: %t", c.way, c.poisons, c.parked)
}

func (c *careless) hasEffect(n int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.effects[n]
}

// carelessService has consumers that share a topic and a database.
type carelessService struct {
	t         *testing.T
	db        *sql.DB
	dsn       string
	config    pipeline.Config
	placed    handlers.Event[int]
	poisoned  string // the topic of the PoisonQueue
	consumers []*careless
	// interruption returns the channel that ends the slow call.
	interruption func(context.Context) <-chan struct{}
}

func newCarelessService(t *testing.T, broker pipeline.Broker, consumers ...*careless) *carelessService {
	s := &carelessService{t: t, consumers: consumers, poisoned: "poisoned", interruption: context.Context.Done}
	s.db, s.dsn = testkit.MigratedDatabase(t)
	s.config = pipeline.Config{Broker: broker, CloseTimeout: forceCancelAfter, HandlerTimeout: time.Hour, NoDeadLetterRecords: true, ReplayInterval: 20 * time.Millisecond}
	s.placed = handlers.Event[int]{Topic: "orders", Type: "placed"}
	if broker != pipeline.Postgres {
		s.config.Brokers, s.config.Subscriber.HandOverTimeout = testkit.Kafka(t), forceCancelAfter
		s.placed.Topic, s.poisoned = testkit.Topic(t, 1), testkit.Topic(t, 1)
	}
	for _, c := range consumers {
		const slowEvents = 2
		c.name, c.tries, c.effects = testkit.Group(t), map[int]int{}, map[int]bool{}
		c.began, c.interrupted = make(chan struct{}, slowEvents), make(chan struct{}, slowEvents)
	}
	return s
}

// carelessInBothModes returns a consumer for each mode and each way to hide an error.
func carelessInBothModes() []*careless {
	return []*careless{{way: "first"}, {way: "first", poisons: true}, {way: "second"}, {way: "second", poisons: true}}
}

// work is the handler of every consumer.
func (s *carelessService) work(ctx context.Context, c *careless, n int) error {
	c.mu.Lock()
	if n == slowEvent || n == otherSlowEvent {
		c.tries[n]++
	}
	try := c.tries[n]
	c.mu.Unlock()
	slowTry := 1
	if c.parked {
		slowTry = 2
	}
	switch {
	case try == slowTry:
		c.began <- struct{}{}
		<-s.interruption(ctx)
		c.interrupted <- struct{}{}
		if c.poisons {
			return errInterrupted
		}
		return nil
	case try == 1:
		return event.RetryAfter(errors.New("not yet"), time.Millisecond)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.effects[n] = true
	return nil
}

// start starts a process.
func (s *carelessService) start() (stop func()) {
	t := s.t
	const poolSize = "&pool_max_conns=16" // each slow handler with a transaction keeps a connection
	p, err := pipeline.Open(t.Context(), s.dsn+poolSize, s.config, watermill.NopLogger{})
	require.NoError(t, err)
	router := message.NewDefaultRouter(watermill.NopLogger{})
	for _, c := range s.consumers {
		s.add(p, router, c)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- p.Serve(ctx, router.Run) }()
	stop = sync.OnceFunc(func() {
		cancel()
		t.Logf("Serve has returned: %v", <-ended) // it may report the handlers that it has cancelled
	})
	t.Cleanup(stop)
	testkit.Await(t, router.Running(), patience, "the router does not start")
	return stop
}

func (s *carelessService) add(p *pipeline.Pipeline, router *message.Router, c *careless) {
	on := s.placed.On(func(ctx context.Context, _ *sql.Tx, n int) error { return s.work(ctx, c, n) })
	var config handlers.ConsumerConfig
	var chain []message.HandlerMiddleware
	if c.poisons {
		poisonQueue, err := stock.PoisonQueue(p.Publisher(), s.poisoned)
		require.NoError(s.t, err)
		chain = append(chain, poisonQueue)
	}
	switch c.way {
	case "consume":
		require.NoError(s.t, p.Consume(c.name, config, on))
		return
	case "batch":
		const batchSize = 4
		require.NoError(s.t, p.Consume(c.name, handlers.ConsumerConfig{Batch: batchSize}, on))
		return
	case "slice":
		require.NoError(s.t, p.Consume(c.name, config, s.placed.OnSlice(func(ctx context.Context, _ *sql.Tx, items []handlers.Item[int]) (err error) {
			for _, item := range items {
				err = errors.Join(err, s.work(ctx, c, item.Value))
			}
			return err
		})))
		return
	case "first":
		config.NoTransaction = true
		if c.parked {
			config.Park = &middleware.Park{For: time.Hour}
			chain = append(chain, p.Middleware)
		}
	case "second":
		chain = append(chain, p.Middleware)
	case "chain":
		chain = append(chain, middleware.Drain, middleware.DeadLetter{DB: p.DB()}.Middleware, middleware.Dedup{DB: p.DB(), HandlerTimeout: time.Hour}.Middleware)
	}
	subscriber, err := p.SubscriberWith(c.name, config)
	require.NoError(s.t, err)
	router.AddConsumerHandler(c.name, s.placed.Topic, subscriber, func(msg *message.Message) error {
		n, err := strconv.Atoi(strings.TrimSpace(string(msg.Payload)))
		if err != nil {
			return err
		}
		return s.work(msg.Context(), c, n)
	}).AddMiddleware(chain...)
}

func (s *carelessService) publish(first, last int) {
	const publishSQL = "select millrace.publish($1, 'placed', to_jsonb(n), 'order', '1') from generate_series($2::int, $3::int) n"
	testkit.Exec(s.t, s.db, publishSQL, s.placed.Topic, first, last)
}

func (s *carelessService) awaitEffects(n int) {
	s.t.Helper()
	for _, c := range s.consumers {
		require.Eventually(s.t, func() bool { return c.hasEffect(n) }, longPatience, 10*time.Millisecond, "event %d has no effect: %s", n, c)
	}
}

// beginSlowCalls returns when each consumer waits in its call for the slow event.
func (s *carelessService) beginSlowCalls() {
	s.t.Helper()
	s.publish(0, slowEvent-1)
	s.awaitEffects(slowEvent - 1)
	s.publish(slowEvent, slowEvent)
	s.awaitSlowCalls()
}

func (s *carelessService) awaitSlowCalls() {
	s.t.Helper()
	for _, c := range s.consumers {
		testkit.Await(s.t, c.began, patience, "the slow call does not begin: "+c.String())
	}
}

func (s *carelessService) awaitInterruptions() {
	s.t.Helper()
	for _, c := range s.consumers {
		testkit.Await(s.t, c.interrupted, longPatience, "the slow call is not interrupted: "+c.String())
	}
}

// requireNoLoss checks that the slow event takes effect after its interruption.
func (s *carelessService) requireNoLoss() {
	s.t.Helper()
	s.awaitInterruptions()
	s.publish(lastEvent, lastEvent)
	s.requireEffectBefore(slowEvent, lastEvent)
}

// requireEffectBefore checks the handlers' own effects, because the inbox has a row for a lost event too. Both events have one key.
func (s *carelessService) requireEffectBefore(interrupted, later int) {
	s.t.Helper()
	s.awaitEffects(later)
	for _, c := range s.consumers {
		assert.True(testkit.Promise(s.t), c.hasEffect(interrupted), "event %d is lost: %s", interrupted, c)
	}
}
