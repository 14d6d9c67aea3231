package move

import (
	"context"
	"database/sql"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/pipeline"
)

// Service is what a service on Watermill has before its move.
type Service struct {
	DB          *sql.DB
	DatabaseURL string
	Brokers     []string
	PoisonTopic string
	Processor   cqrs.EventProcessorConfig
	Handlers    []cqrs.EventHandler
	AtLeastOnce bool // the handlers take no transaction
}

// Run sends the service's events, and runs its handlers on its router, until ctx ends.
func (s Service) Run(ctx context.Context, router *message.Router, logger watermill.LoggerAdapter) error {
	db, databaseURL, brokers, poisonTopic, processorConfig := s.DB, s.DatabaseURL, s.Brokers, s.PoisonTopic, s.Processor

	config := pipeline.Config{Brokers: brokers, CloseTimeout: 5 * time.Second}
	config.Forwarder.Outbox.DirectURL = databaseURL // a commit wakes the relay, which otherwise polls
	config.Upkeep.Mode = pipeline.UpkeepOn          // finds lost events, and deletes rows after 14 days
	config.DeadLetterTopic = poisonTopic            // gets a copy of each event that a moved handler gives up
	p, err := pipeline.New(db, config, logger)
	if err != nil {
		return err
	}

	router.AddMiddleware(p.Middleware)
	processorConfig.SubscriberConstructor = nil // each consumer gets the name of its handler
	consumers := handlers.NewCQRS(p, handlers.CQRSConfig{Consumer: handlers.ConsumerConfig{NoTransaction: s.AtLeastOnce}})
	processor, err := consumers.NewEventProcessor(router, processorConfig)
	if err != nil {
		return err
	}
	if err := processor.AddHandlers(s.Handlers...); err != nil {
		return err
	}
	return p.Serve(ctx, router.Run)
}
