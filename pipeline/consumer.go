package pipeline

import (
	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/kafka"
)

// Handle adds a consumer whose handler takes effect once for each event of the topic. The handler must write through the
// transaction in the message's context. Call Handle before Run.
//
// Never rename a consumer: its name is the consumer group and part of the inbox key. The inner middleware wraps the handler in
// each attempt. It runs inside Dedup, and therefore in the transaction.
func (p *Pipeline) Handle(consumer, topic string, handler message.NoPublishHandlerFunc, inner ...message.HandlerMiddleware) error {
	return prefixed(p.router.Handle(consumer, topic, handler, inner...))
}

// HandleWithEvents works like Handle, for a handler that returns events. They are written to the outbox for publishTopic, in the
// handler's transaction. A returned event without a partition key or an aggregate gets the key of the handled event.
func (p *Pipeline) HandleWithEvents(consumer, topic, publishTopic string, handler message.HandlerFunc, inner ...message.HandlerMiddleware) error {
	return prefixed(p.router.HandleWithEvents(consumer, topic, publishTopic, handler, inner...))
}

func (p *Pipeline) newSubscriber(consumer, _ string) (message.Subscriber, error) {
	subscriber, err := kafka.NewSubscriber(p.subscriberConfig(consumer), p.logger.With(watermill.LogFields{"consumer": consumer}))
	if err != nil {
		return nil, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.consumers[consumer] = subscriber
	return subscriber, nil
}

func (p *Pipeline) subscriberConfig(consumer string) kafka.SubscriberConfig {
	config, before := p.config.Subscriber, p.config.Subscriber.OnLost
	config.ConsumerGroup = consumer
	if p.config.OnLost != nil {
		config.OnLost = func(lost kafka.Lost) {
			if before != nil {
				before(lost)
			}
			p.config.OnLost(consumer, lost)
		}
	}
	return config
}
