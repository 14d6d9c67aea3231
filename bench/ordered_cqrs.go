package main

// In these contenders of "ordered", the events have two types, and a handler of Watermill's cqrs takes only one of them.

import (
	"context"
	"database/sql"
	"errors"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/pipeline"
)

// cqrsNameKey is the metadata in which Watermill's marshalers put an event's type.
const cqrsNameKey = "name"

func cqrsContenders() []queueContender {
	const peer, text = nameKafka + "-cqrs", "; its cqrs handler takes the type of 1 event in 10"
	return []queueContender{{
		name: peer, settings: "Watermill's defaults, and the handler's own pool" + text,
		ordered: true, kafka: true, actsOn: oneInTen, scale: oneInTen, open: openStockCQRS,
	}, {
		name: "transaction-kafka-cqrs", settings: "NewCQRS and Middleware, and the event's transaction" + text,
		ordered: true, kafka: true, actsOn: oneInTen, scale: oneInTen, open: movedService{kafka: true, cqrs: true}.open, peers: []string{peer},
	}}
}

// cqrsName returns the type of the nth event.
func (t *queueTurn) cqrsName(n int) string {
	if t.actsOn(n) {
		return cqrs.StructName(change{})
	}
	return "ignored"
}

func (t *queueTurn) processorConfig() cqrs.EventProcessorConfig {
	return cqrs.EventProcessorConfig{
		GenerateSubscribeTopic: func(cqrs.EventProcessorGenerateSubscribeTopicParams) (string, error) { return t.topic, nil },
		Marshaler:              cqrs.JSONMarshaler{GenerateName: cqrs.StructName}, AckOnUnknownEvent: true,
	}
}

// cqrsHandler inserts its row in the event's transaction, or through pool if there is none.
func (t *queueTurn) cqrsHandler(pool *sql.DB) cqrs.EventHandler {
	return cqrs.NewEventHandler(t.id, func(ctx context.Context, c *change) error {
		var on executor = pool
		if tx, ok := event.TxFromContext(ctx); ok {
			on = tx
		}
		passed := t.eventsPerEffect // the handler never sees the ignored events, so it counts them with its own
		if left := t.written - c.Event - 1; left < t.eventsPerEffect {
			passed += left
		}
		defer t.took(passed)
		_, err := on.ExecContext(ctx, effectSQL, c.Event)
		return err
	})
}

func openStockCQRS(_ context.Context, t *queueTurn) (queue, error) {
	pool, err := t.openDB(driverPGX)
	if err != nil {
		return queue{}, err
	}
	logger := watermill.NewSlogLogger(t.errorLog())
	router, config := message.NewDefaultRouter(logger), t.processorConfig()
	config.SubscriberConstructor = func(cqrs.EventProcessorSubscriberConstructorParams) (message.Subscriber, error) {
		return t.stockSubscriber(logger)
	}
	processor, err := cqrs.NewEventProcessorWithConfig(router, config)
	if err == nil {
		err = processor.AddHandlers(t.cqrsHandler(pool))
	}
	if err != nil {
		return queue{}, errors.Join(err, pool.Close())
	}
	return queue{fill: t.produceBacklog, run: router.Run, close: pool.Close}, nil
}

func (t *queueTurn) onCQRS(p *pipeline.Pipeline, logger watermill.LoggerAdapter) (run func(context.Context) error, err error) {
	router := message.NewDefaultRouter(logger)
	router.AddMiddleware(p.Middleware)
	processor, err := handlers.NewCQRS(p, handlers.CQRSConfig{}).NewEventProcessor(router, t.processorConfig())
	if err != nil {
		return nil, err
	}
	return together(p.Run, router.Run), processor.AddHandlers(t.cqrsHandler(p.DB()))
}
