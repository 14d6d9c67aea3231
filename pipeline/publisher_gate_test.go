//go:build gate

package pipeline_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

func TestAPublishThatGetsNoConnectionEndsAndNamesTheRemedy(t *testing.T) {
	t.Parallel()
	s := newSender(t, pipeline.Config{})
	s.db.SetMaxOpenConns(1)
	testkit.Begin(t, s.db)
	err := within(t, "Publish", func() error { return s.Publisher().Publish("orders", plain(t.Context(), "a")) })
	require.ErrorContains(t, err, "event.InTx")
}
