//go:build gate

package adopt_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/examples/move"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
)

func TestTwoCQRSHandlersMoveToTheSubscriberAndBack(t *testing.T) {
	t.Parallel()
	s := newCQRSService(t)
	s.relay()
	s.onWatermill()
	s.flow()

	s.whilePaused(func() {
		for handler, group := range s.groups {
			s.run(0, "adopt", "import", "--consumer", handler, "--group", group, "--topic", s.topic, "--yes")
			s.run(0, "adopt", "verify", "--consumer", handler, "--group", group, "--topic", s.topic)
		}
		s.onSubscriber()
	})
	require.NoError(t, s.kafka.Publish(s.topic, s.message(1)), "a late duplicate of an event from before the move")
	s.await("count(distinct consumer) = 2 from millrace.inbox_duplicate where event_id = 'placed-1'")

	s.postponed.Store(s.written + 1)
	s.place()
	s.await("count(*) = 2 from millrace.inbox where state = 'parked'")
	s.whilePaused(func() {
		refused := s.try(s.ofConsumer("rollback", "--yes")...)
		require.NotZero(t, refused.code)
		require.Contains(t, refused.text, "wait in the inbox")
		s.postponed.Store(0)
		s.onSubscriber()
	})

	s.whilePaused(func() {
		for handler := range s.groups {
			s.run(0, "adopt", "rollback", "--consumer", handler, "--topic", s.topic, "--yes")
		}
		s.onWatermill()
	})
	s.stopWithoutLag()
	s.requireEachEffectOnce()
}

func TestTwoCQRSHandlersMoveToTheAtLeastOnceModeAndBack(t *testing.T) {
	t.Parallel()
	s := newCQRSService(t)
	s.atLeastOnce = true
	s.relay()
	s.onWatermill()
	s.flow()

	s.whilePaused(func() {
		for handler, group := range s.groups {
			s.run(0, "adopt", "import", "--consumer", handler, "--group", group, "--topic", s.topic, "--yes")
			s.run(0, "adopt", "verify", "--consumer", handler, "--group", group, "--topic", s.topic)
		}
		s.onSubscriber()
	})
	late := s.message(1)
	late.Metadata[event.IDKey] = late.UUID
	require.NoError(t, s.kafka.Publish(s.topic, late), "a late duplicate of an event from before the move")
	s.await("count(distinct consumer) = 2 from millrace.inbox_duplicate where event_id = 'placed-1'")

	s.whilePaused(func() {
		for handler, group := range s.groups {
			s.run(0, "adopt", "rollback", "--consumer", handler, "--group", group, "--topic", s.topic, "--yes")
		}
		s.onWatermill()
	})
	s.stopWithoutLag()
	s.requireEachEffectOnce()
}

func (s *cqrsService) requireEachEffectOnce() {
	t := s.t
	want := testkit.Column[int](t, s.db, "select n from generate_series(1, $1::int) n order by n % $2, n", s.written, accounts)
	for handler := range s.groups {
		require.Equal(testkit.Promise(t), want, testkit.Column[int](t, s.db, "select n from effect where handler = $1 order by n % $2, at", handler, accounts))
	}
}

type placed struct{ N int64 }

// cqrsService has two handlers that are not idempotent. The group of one has the handler's name, and that of the other does not.
type cqrsService struct {
	*shop
	groups    map[string]string // on Watermill, by handler
	reading   []string          // the groups that run now
	stop      func()
	written   int64
	postponed atomic.Int64

	atLeastOnce bool
}

func newCQRSService(t *testing.T) *cqrsService {
	t.Helper()
	s := &cqrsService{shop: newShop(t, queue)}
	s.groups = map[string]string{s.group: s.group, testkit.Group(t): testkit.Group(t)}
	s.exec("create table effect (at serial, handler text, n integer)")
	return s
}

func (s *cqrsService) handlers() (all []cqrs.EventHandler) {
	for name := range s.groups {
		all = append(all, cqrs.NewEventHandler(name, func(ctx context.Context, e *placed) error {
			if e.N == s.postponed.Load() {
				return event.RetryAfter(errors.New("not yet"), time.Second)
			}
			exec := s.db.ExecContext
			if tx, ok := event.TxFromContext(ctx); ok {
				exec = tx.ExecContext
			}
			_, err := exec(ctx, "insert into effect (handler, n) values ($1, $2)", name, e.N)
			return err
		}))
	}
	return all
}

func (s *cqrsService) processor() cqrs.EventProcessorConfig {
	return cqrs.EventProcessorConfig{
		GenerateSubscribeTopic: func(cqrs.EventProcessorGenerateSubscribeTopicParams) (string, error) { return s.topic, nil },
		SubscriberConstructor: func(h cqrs.EventProcessorSubscriberConstructorParams) (message.Subscriber, error) {
			config := wkafka.DefaultSaramaSubscriberConfig()
			config.Consumer.Offsets.Initial, config.Consumer.Offsets.AutoCommit.Interval = sarama.OffsetOldest, 5*tick
			return wkafka.NewSubscriber(wkafka.SubscriberConfig{
				Brokers: s.brokers, Unmarshaler: wkafka.DefaultMarshaler{}, ConsumerGroup: s.groups[h.HandlerName], OverwriteSaramaConfig: config,
			}, nil)
		},
		Marshaler: cqrs.JSONMarshaler{},
	}
}

func (s *cqrsService) onWatermill() {
	router := message.NewDefaultRouter(watermill.NopLogger{})
	processor, err := cqrs.NewEventProcessorWithConfig(router, s.processor())
	require.NoError(s.t, err)
	require.NoError(s.t, processor.AddHandlers(s.handlers()...))
	s.reading, s.stop = slices.Collect(maps.Values(s.groups)), testkit.Run(s.t, router)
}

// onSubscriber runs the code of the guide.
func (s *cqrsService) onSubscriber() {
	service := move.Service{
		DB: testkit.Open(s.t, "postgres", s.dsn), DatabaseURL: s.dsn, Brokers: s.brokers, Processor: s.processor(), Handlers: s.handlers(),
		AtLeastOnce: s.atLeastOnce,
	}
	s.reading, s.stop = slices.Collect(maps.Keys(s.groups)), s.start(func(ctx context.Context) error {
		return service.Run(ctx, message.NewDefaultRouter(watermill.NopLogger{}), watermill.NopLogger{})
	})
}

func (s *cqrsService) message(n int64) *message.Message {
	msg, err := cqrs.JSONMarshaler{}.Marshal(placed{n})
	require.NoError(s.t, err)
	msg.UUID, msg.Metadata["account"] = fmt.Sprint("placed-", n), fmt.Sprint(n%accounts)
	event.PartitionKey(msg.Metadata["account"])(msg)
	return msg
}

// place writes two events for each key.
func (s *cqrsService) place() {
	tx := s.begin()
	publisher, err := outbox.NewPublisher(tx, outbox.PublisherConfig{}, nil)
	require.NoError(s.t, err)
	for range 2 * accounts {
		s.written++
		require.NoError(s.t, publisher.Publish(s.topic, s.message(s.written)))
	}
	require.NoError(s.t, tx.Commit())
}

func (s *cqrsService) flow() {
	s.place()
	s.await(fmt.Sprintf("count(distinct (handler, n)) = %d from effect", 2*s.written))
}

// whilePaused takes the steps of the guide around a change of the consumers. The service writes events meanwhile.
func (s *cqrsService) whilePaused(change func()) {
	s.await("bool_and(state = 'sent') from millrace.outbox_status")
	s.run(0, "outbox", "pause", "--topic", s.topic, "--reason", "test")
	s.place()
	s.stopWithoutLag()
	change()
	s.run(0, "outbox", "resume", "--topic", s.topic, "--reason", "test")
	s.flow()
}

func (s *cqrsService) stopWithoutLag() {
	for _, group := range s.reading {
		s.awaitNoLag(group)
	}
	s.stop()
	for _, group := range s.reading {
		s.awaitEmpty(group)
	}
}
