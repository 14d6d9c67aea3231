//go:build gate

package ledger_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/migrations"
)

func TestEventsBehindTheCommitAreCounted(t *testing.T) {
	t.Parallel()
	for name, statement := range map[string]string{
		"receipts with offsets": "select $1::text",
		"receipts without offsets": `update millrace.outbox_receipt_batch set kafka_offsets = array_fill(-1, array[cardinality(positions)]),
			kafka_partitions = array_fill(-1, array[cardinality(positions)]) where $1::text <> ''`,
		"offsets of a former subscriber": `insert into millrace.inbox_offset (consumer, topic, kafka_partition, topic_id, next_offset, began_at)
			select $1::text, min(topic), 0, '', 0, 0 from millrace.inbox`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, group := newShop(t, 1), testkit.Group(t)
			s.changes("o", 1, 6)
			s.relay()
			s.exec(`insert into millrace.inbox (consumer, event_id, state, topic, kafka_partition, kafka_offset, payload_hash)
				select $1, event_id, 'done', topic, 0, aggregate_version - 1, sha256(payload) from millrace.outbox where aggregate_version in (1, 3)`, group)
			l, err := ledger.New(testkit.Open(t, "pgx", testkit.As(t, s.dsn, migrations.Reconcile)), ledger.Config{Connection: s.connection()}, nil)
			require.NoError(t, err)
			run := func() ledger.Report {
				report, err := l.RunIncremental(t.Context())
				require.NoError(t, err)
				require.True(t, report.Balanced)
				return report
			}
			want := []ledger.NotComparedReport{{Consumer: group, Topic: s.topic}}
			require.Equal(t, want, run().NotCompared, "without a commit, the number is unknown")

			s.exec(statement, group)
			testkit.Commit(t, group, s.topic, 4) // two records are unread
			want[0].BehindCommit, want[0].EventIDs = new(int64(2)), []string{"o0-v2", "o0-v4"}
			report := run()
			require.Equal(t, want, report.NotCompared)

			s.exec(`insert into millrace.inbox_offset (consumer, topic, kafka_partition, topic_id, next_offset, began_at) values ($1, $2, 0, '', 4, 4)
				on conflict (consumer, topic, kafka_partition) do update set next_offset = 4`, group, s.topic)
			require.Empty(t, run().NotCompared)
			report, err = l.Report(t.Context(), report.RunID)
			require.NoError(t, err)
			want[0].EventIDs = nil
			require.Equal(t, want, report.NotCompared, "an older run keeps only the number")
		})
	}
}
