//go:build gate

package pipeline_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

func TestRecordsOfDebeziumsRouterTakeEffectOnceOnlyWithTheSetting(t *testing.T) {
	const events = 40 // the first ones of a partition are never in a slice
	type payment struct{ N int }
	db, topic := testkit.Migrated(t), testkit.Topic(t, 1)
	testkit.Exec(t, db, "create table effect (consumer text, n int)")
	var records []*kgo.Record
	for n := range 2 * events {
		records = append(records, &kgo.Record{
			Topic: topic, Key: fmt.Appendf(nil, `"%d"`, n/2), Value: fmt.Appendf(nil, `{"schema":{"type":"string"},"payload":"{\"N\": %d}"}`, n/2),
			Headers: []kgo.RecordHeader{{Key: "id", Value: fmt.Append(nil, n/2)}, {Key: "eventType", Value: []byte("Paid")}},
		})
	}
	testkit.Produce(t, records...)

	paid := handlers.Event[payment]{Topic: topic, Type: "Paid"}
	single, sliced, plain := testkit.Group(t), testkit.Group(t), testkit.Group(t)
	note := func(consumer string) func(context.Context, *sql.Tx, payment) error {
		return func(ctx context.Context, tx *sql.Tx, p payment) error {
			_, err := tx.ExecContext(ctx, "insert into effect values ($1, $2)", consumer, p.N)
			return err
		}
	}
	p := newPipeline(t, db, pipeline.Config{ConsumeOnly: true})
	on := handlers.ConsumerConfig{DebeziumRouter: true}
	require.NoError(t, p.Consume(single, on, paid.On(note(single))))
	require.NoError(t, p.Consume(plain, handlers.ConsumerConfig{}, paid.On(note(plain))))
	require.NoError(t, p.Consume(sliced, on, paid.OnSlice(func(ctx context.Context, tx *sql.Tx, items []handlers.Item[payment]) (err error) {
		for _, item := range items {
			err = errors.Join(err, note(sliced)(ctx, tx, item.Value))
		}
		return err
	})))
	ended := started(t.Context(), t, p)
	require.Eventually(t, func() bool {
		return testkit.Scan[int](t, db, "select count(*) from millrace.inbox where state = 'dead' and consumer = $1", plain) == 2*events &&
			testkit.Scan[int](t, db, "select count(distinct (consumer, n)) from effect") == 2*events
	}, patience, 10*time.Millisecond)
	require.NoError(t, p.Close())
	require.NoError(t, <-ended)
	require.Equal(testkit.Promise(t), 2*events, testkit.Scan[int](t, db, "select count(*) from effect"))
	require.Equal(t, 2*events, testkit.Scan[int](t, db, "select count(*) from millrace.inbox where event_id like $1", topic+":%"))
}
