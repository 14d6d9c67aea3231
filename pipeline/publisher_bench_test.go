package pipeline_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

func BenchmarkPublishAListOf100(b *testing.B) {
	testkit.AsInReadme(b)
	_, dsn := testkit.MigratedDatabase(b)
	p, err := pipeline.Open(b.Context(), dsn, pipeline.Config{Broker: pipeline.Postgres}, watermill.NewStdLogger(false, false))
	require.NoError(b, err)
	list := make([]*message.Message, 100)
	for i := range list {
		list[i] = message.NewMessage(watermill.NewUUID(), make([]byte, 200))
	}
	b.ReportAllocs()
	for b.Loop() {
		require.NoError(b, p.Publisher().Publish("orders", list...))
	}
	require.NoError(b, p.Close())
}
