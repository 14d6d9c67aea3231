//go:build gate

package retention_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/retentionrule"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/retention"
)

func TestRowsOfAReplacedTopicNeedNoCommitOnceItsDuplicatesHaveExpired(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.row("before", "done", 30*day, 1000)
	r.row("since", "done", 15*day, 7)
	r.exec(`update millrace.inbox set created_at = updated_at;
	        insert into millrace.inbox_offset (consumer, topic, kafka_partition, topic_id, next_offset, recreated_at)
	        values ('projection', 'orders', 3, 'second', 5, clock_timestamp() - interval '13 days')`)
	retained := 7 * day
	config := retention.Config{
		AcceptUnlimitedTopics: true,
		Committed:             func(context.Context, string, string) (map[int32]int64, error) { return map[int32]int64{3: 5}, nil },
		Retained:              func(context.Context, string) (time.Duration, error) { return retained, nil },
	}
	owner := r.db
	r.db = testkit.Open(t, "pgx", testkit.As(t, r.dsn, migrations.Retention))
	require.EqualValues(t, 2, r.clean(config).Kept[retentionrule.KeptNotCommitted], "a mirror may still have the record")
	testkit.Exec(t, owner, `update millrace.inbox_offset set recreated_at = recreated_at - interval '7 days'`)
	retained = retention.Forever
	require.EqualValues(t, 2, r.clean(config).Kept[retentionrule.KeptNotCommitted], "this mirror keeps it")

	retained = 7 * day
	require.EqualValues(t, 1, r.clean(config).Deleted["inbox"])
	require.Equal(t, "since", testkit.Scan[string](t, r.db, "select event_id from millrace.inbox"))
}
