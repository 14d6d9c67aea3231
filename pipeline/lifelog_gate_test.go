//go:build gate

package pipeline_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/pipeline"
)

func TestParallelismAboveThePoolIsLogged(t *testing.T) {
	log, _ := serve(t, pipeline.Config{Broker: pipeline.Postgres}, handlers.ConsumerConfig{Parallelism: 30})
	require.Regexp(t, "The pool limits.*without a pgx pool, SetMaxOpenConns", texts(log, watermill.InfoLogLevel))
}
