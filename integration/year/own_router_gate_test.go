//go:build gate

package year_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	wmiddleware "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	_ "github.com/lib/pq"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/pipeline"
)

// Besides prices, two consumers have a Watermill router of their own. shipping has the pipeline's Subscriber and Middleware. loyalty keeps lib/pq,
// PoisonQueue and watermill-kafka's subscriber, so it does not declare itself, store offsets or read its inbox.

func (c *consumer) hasOwnRouter() bool {
	return c.name == shipping || c.name == loyalty || c.name == prices
}

// leavesOut reports whether the manual says that the consumer cannot take a step.
func (w *world) leavesOut(verb string, c *consumer) bool {
	switch verb {
	case "route", "rollback", "canary", "outage", "new-format": // a handler without routes gets every event
		return c.hasOwnRouter()
	case "refill", "refill-skips", "refill-handled", "rebuild":
		return c.name == loyalty
	case "stuck", "triage":
		return c.name != prices
	case "lose-group", "rewind": // nothing notices a record that has outlived its inbox row
		return c.name == loyalty && w.broker.forever
	}
	return false
}

// handler is the same for both consumers.
func (c *consumer) handler(r release) message.NoPublishHandlerFunc {
	return func(msg *message.Message) error {
		if r.faulty && msg.Metadata[event.TypeKey] == secondType {
			return errBug
		}
		tx, _ := event.TxFromContext(msg.Context())
		return c.apply(msg.Context(), tx, msg.UUID)
	}
}

// onSubscriber returns the router of shipping.
func (c *consumer) onSubscriber(p *pipeline.Pipeline, r release, logger watermill.LoggerAdapter) *message.Router {
	router := message.NewDefaultRouter(logger)
	router.AddMiddleware(p.Middleware)
	router.AddConsumerHandler("ship", c.topic, must(p.Subscriber(c.name)), c.handler(r))
	return router
}

// stockService is the process of loyalty.
type stockService struct {
	*message.Router
	consumer   *consumer
	db         *sql.DB
	subscriber message.Subscriber
	delivered  atomic.Bool
}

func (w *world) newStockService(c *consumer, r release, logger watermill.LoggerAdapter) *stockService {
	config := wkafka.DefaultSaramaSubscriberConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.Offsets.AutoCommit.Interval, config.Consumer.MaxWaitTime = 20*time.Millisecond, 20*time.Millisecond
	s := &stockService{Router: message.NewDefaultRouter(logger), consumer: c, db: must(sql.Open("postgres", w.address(shop)))}
	s.subscriber = must(wkafka.NewSubscriber(wkafka.SubscriberConfig{
		Brokers: w.broker.ListenAddrs(), Unmarshaler: wkafka.DefaultMarshaler{}, ConsumerGroup: c.name, OverwriteSaramaConfig: config,
	}, nil)) // its errors are not Millrace's, so they must excuse nothing
	unread := gochannel.NewGoChannel(gochannel.Config{}, nil)
	s.AddSubscriberDecorators(message.MessageTransformSubscriberDecorator(func(*message.Message) { s.delivered.Store(true) }))
	s.AddMiddleware(
		middleware.IDFromUUID,
		must(wmiddleware.PoisonQueueWithFilter(unread, "poison", func(err error) bool { return !inbox.IsInfrastructure(err) })),
		middleware.Drain,
		wmiddleware.Retry{MaxRetries: 1, InitialInterval: time.Millisecond}.Middleware,
		wmiddleware.Recoverer,
		middleware.Dedup{DB: s.db, Logger: logger}.Middleware,
	)
	s.AddConsumerHandler(c.name, c.topic, s.subscriber, c.handler(r))
	return s
}

func (s *stockService) Close() error {
	return errors.Join(s.Router.Close(), s.subscriber.Close(), s.db.Close())
}

// behind names a partition with records that the group has not committed. During a pause, it waits only for the first delivery.
func (s *stockService) behind(b *broker) string {
	c := s.consumer
	if c.paused && s.delivered.Load() {
		return ""
	}
	commits := b.commits()[c.name][c.topic]
	for _, p := range b.PartitionInfos(c.topic) {
		if at := max(commits[p.Partition].At, p.LogStartOffset); at < p.HighWatermark {
			return fmt.Sprintf("%s stands at offset %d of %d in partition %d", c.name, at, p.HighWatermark, p.Partition)
		}
	}
	return ""
}

// moveGroupBack gives loyalty's group the commits of the backup's time, as docs/production/restore.md asks. Those do not hold for a
// topic that was replaced.
func (w *world) moveGroupBack(ctx context.Context, then kadm.Offsets) {
	if w.oracle.disturbed[w.consumers[loyalty].topic] {
		w.oracle.passedOver(loyalty, w.passedBy(loyalty))
		return
	}
	w.broker.deleteGroup(ctx, loyalty)
	if len(then) > 0 {
		w.broker.commit(ctx, map[string]kadm.Offsets{loyalty: then})
	}
}

// passedBy returns the events whose records lie behind a group's commits.
func (w *world) passedBy(group string) (ids []string) {
	topic := w.consumers[group].topic
	commits := w.broker.commits()[group][topic]
	for _, r := range w.broker.records[topic] {
		if r.Offset < commits[r.Partition].At {
			ids = append(ids, r.eventID)
		}
	}
	return ids
}
