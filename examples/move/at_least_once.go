package move

import (
	"context"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/pipeline"
)

// OpenOnKafka opens the pipeline of a service that comes from watermill-kafka.
func OpenOnKafka(ctx context.Context, databaseURL string, brokers []string, logger watermill.LoggerAdapter) (*pipeline.Pipeline, error) {
	return pipeline.Open(ctx, databaseURL, pipeline.Config{Brokers: brokers}, logger)
}

// OpenOnPostgres opens the pipeline of a service that comes from watermill-sql.
func OpenOnPostgres(ctx context.Context, databaseURL string, logger watermill.LoggerAdapter) (*pipeline.Pipeline, error) {
	config := pipeline.Config{Broker: pipeline.Postgres}
	config.HandlerTimeout = 30 * time.Second // replaces your subscriber's AckDeadline
	return pipeline.Open(ctx, databaseURL, config, logger)
}
