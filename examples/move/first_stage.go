package move

import (
	"context"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/pipeline"
)

// Open opens the pipeline of a service that comes from Watermill. config names the broker.
func Open(ctx context.Context, databaseURL string, config pipeline.Config, logger watermill.LoggerAdapter) (*pipeline.Pipeline, error) {
	config.CloseTimeout = 5 * time.Second                  // a stop then fits into Kubernetes' 30 s
	config.Publisher.Partitioner = kafka.PartitionerSarama // keys stay on their partitions
	return pipeline.Open(ctx, databaseURL, config, logger)
}
