package move

import (
	"context"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/pipeline"
)

// OpenOnKafka opens the pipeline of a service that comes from watermill-kafka.
func OpenOnKafka(ctx context.Context, databaseURL string, brokers []string, logger watermill.LoggerAdapter) (*pipeline.Pipeline, error) {
	config := pipeline.Config{Brokers: brokers}
	config.CloseTimeout = 5 * time.Second // a stop then fits into Kubernetes' 30 s
	return pipeline.Open(ctx, databaseURL, config, logger)
}

// OpenOnPostgres opens the pipeline of a service that comes from watermill-sql.
func OpenOnPostgres(ctx context.Context, databaseURL string, logger watermill.LoggerAdapter) (*pipeline.Pipeline, error) {
	config := pipeline.Config{Broker: pipeline.Postgres}
	config.HandlerTimeout = 30 * time.Second // replaces your subscriber's AckDeadline
	config.CloseTimeout = 5 * time.Second    // a stop then fits into Kubernetes' 30 s
	return pipeline.Open(ctx, databaseURL, config, logger)
}
