package guides

import (
	"context"
	"os"

	"github.com/millrace-go/millrace/pipeline"
)

// OpenWithoutKafka opens a pipeline whose broker is its database.
func OpenWithoutKafka(ctx context.Context) (*pipeline.Pipeline, error) {
	config := pipeline.Config{Broker: pipeline.Postgres, Migrate: true}
	return pipeline.Open(ctx, os.Getenv("DATABASE_URL"), config, nil)
}
