//go:build gate

package pipeline_test

import (
	"context"
	"database/sql"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

func TestWritersInGoAndSQLShareAggregatesWithoutGapsAndInOrder(t *testing.T) {
	t.Parallel()
	const writers, aggregates, each = 16, 20, 100
	db, dsn := testkit.MigratedDatabase(t)
	sold := handlers.Event[string]{Topic: testkit.Topic(t, 6), Type: "sold", Aggregate: "seat", AggregateID: func(id string) string { return id }}
	p, err := pipeline.New(db, pipeline.Config{Connection: kafka.Connection{Brokers: testkit.Kafka(t)}}, nil)
	require.NoError(t, err)
	testkit.Run(t, p)

	asWriter := testkit.Open(t, "pgx", testkit.As(t, dsn, migrations.Writer))
	asWriter.SetMaxIdleConns(writers)
	var writing errgroup.Group
	for writer := range writers {
		writing.Go(func() (err error) {
			for i := 0; i < each && err == nil; i++ {
				seat := strconv.Itoa(i % aggregates) // all writers want the same aggregate at about the same time
				err = outbox.JoinTx(t.Context(), asWriter, func(ctx context.Context, tx *sql.Tx) error {
					if writer%2 == 0 {
						return sold.Publish(ctx, p.Outbox(), seat)
					}
					_, err := tx.ExecContext(ctx, "select millrace.publish($1, 'sold', to_jsonb($2::text), 'seat', $2)", sold.Topic, seat)
					return err
				})
			}
			return err
		})
	}
	require.NoError(t, writing.Wait())
	testkit.Eventually(t, func() bool {
		return testkit.Scan[int](t, db, "select count(*) from millrace.outbox_receipt") == writers*each
	}, 2*time.Minute, 50*time.Millisecond)

	last, seen := map[string]int{}, map[string]bool{}
	for _, record := range testkit.ReadTopic(t, sold.Topic) {
		headers, seat := map[string]string{}, string(record.Key)
		for _, h := range record.Headers {
			headers[h.Key] = string(h.Value)
		}
		if id := headers[event.IDKey]; !seen[id] {
			seen[id] = true
			last[seat]++
			require.Equal(testkit.Promise(t), strconv.Itoa(last[seat]), headers[event.AggregateVersionKey], "seat %s", seat)
			require.Equal(t, strconv.Quote(seat), string(record.Value))
		}
	}
	require.Len(testkit.Promise(t), seen, writers*each)
	require.Len(t, last, aggregates)
}
