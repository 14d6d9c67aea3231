//go:build gate

package pipeline_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

func TestEventsShareTransactionsAndKeepTheOrderOfTheirKeys(t *testing.T) {
	const events, keys = 600, 60
	db, topic := testkit.Migrated(t), testkit.Topic(t, 1)
	testkit.Exec(t, db, "create table effect (key int, event int, position serial, xid text default pg_current_xact_id()::text)")
	client := testkit.Client(t)
	var records []*kgo.Record
	for n := range events {
		records = append(records, &kgo.Record{
			Topic: topic, Key: fmt.Appendf(nil, "k-%d", n%keys), Value: fmt.Append(nil, n),
			Headers: []kgo.RecordHeader{{Key: event.IDKey, Value: fmt.Appendf(nil, "e-%d", n)}},
		})
	}
	require.NoError(t, client.ProduceSync(t.Context(), records...).FirstErr())

	p := newPipeline(t, db, pipeline.Config{ConsumeOnly: true, Batch: 20})
	require.NoError(t, p.Handle(topic, topic, func(msg *message.Message) error {
		var n int
		if _, err := fmt.Sscan(string(msg.Payload), &n); err != nil {
			return event.Permanent(err)
		}
		tx, _ := event.TxFromContext(msg.Context())
		_, err := tx.ExecContext(msg.Context(), "insert into effect (key, event) values ($1, $2)", n%keys, n)
		return err
	}))
	ended := started(context.Background(), t, p)
	count := func(query string) int {
		return testkit.Scan[int](t, db, query)
	}
	require.Eventually(t, func() bool { return count("select count(*) from effect") >= events }, patience, 10*time.Millisecond)
	require.NoError(t, p.Close())
	require.NoError(t, <-ended)
	require.Equal(testkit.Promise(t), events, count("select count(*) from effect"))
	require.Equal(testkit.Promise(t), events, count("select count(distinct event) from effect"))
	require.Zero(testkit.Promise(t), count(`select count(*) from effect a join effect b on a.key = b.key and a.event < b.event and a.position > b.position`))
	require.Less(t, count("select count(distinct xid) from effect"), events/4)
}
