package pipeline_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

func TestEachReplicaListensFromNowOnAndLeavesNothingBehind(t *testing.T) {
	t.Parallel()
	db, client := testkit.Migrated(t), testkit.Client(t)
	changed := handlers.Event[string]{Topic: testkit.Topic(t, 1), Type: "changed"}
	require.NoError(t, client.ProduceSync(t.Context(), &kgo.Record{
		Topic: changed.Topic, Value: []byte(`"old"`), Timestamp: time.Now().Add(-time.Minute), Headers: []kgo.RecordHeader{{Key: event.TypeKey, Value: []byte(changed.Type)}},
	}).FirstErr())

	var replicas []chan string
	var p *pipeline.Pipeline
	for range 2 {
		heard := make(chan string, 8)
		p, replicas = newPipeline(t, db, pipeline.Config{}), append(replicas, heard)
		require.NoError(t, p.Listen(changed.Listen(func(_ context.Context, value string) error {
			heard <- value
			return nil
		})))
		testkit.Run(t, p)
	}
	require.NoError(t, outbox.JoinTx(t.Context(), db, func(ctx context.Context, _ *sql.Tx) error { return changed.Publish(ctx, p.Outbox(), "new") }))
	for _, heard := range replicas {
		require.Equal(t, "new", testkit.Receive(t, heard))
	}

	const traces = `select (select count(*) from millrace.inbox) + (select count(*) from millrace.inbox_offset) +
		(select count(*) from millrace.inbox_consumer) + (select count(*) from millrace.inbox_process)`
	require.Zero(t, testkit.Scan[int](t, db, traces))
	groups, err := kadm.NewClient(client).DescribeGroups(t.Context())
	require.NoError(t, err)
	require.NotContains(t, groups.AssignedPartitions(), changed.Topic)
	require.ErrorContains(t, p.Listen(changed.Listen(nil)), "after Run")
}
