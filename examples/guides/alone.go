package guides

import (
	"context"
	"os"

	"github.com/millrace-go/millrace/pipeline"
)

// OpenWithoutKafka opens a pipeline whose broker is its database.
func OpenWithoutKafka(ctx context.Context) (*pipeline.Pipeline, error) {
	return pipeline.Open(ctx, os.Getenv("DATABASE_URL"), pipeline.Config{Broker: pipeline.Postgres}, nil)
}
