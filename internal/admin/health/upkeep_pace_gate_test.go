//go:build gate

package health_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/admin/health"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestUpkeepThatFallsBehindIsWarnedOf(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	pace := func(status health.Status, detail string) {
		t.Helper()
		checks, err := health.Examine(t.Context(), health.Services{DB: db, KafkaError: errors.New("none")}, health.Config{Timeout: time.Minute})
		require.NoError(t, err)
		found := checks[slices.IndexFunc(checks, func(c health.Result) bool { return c.Name == "retention.pace" })]
		require.Equal(t, status, found.Status, found.Detail)
		require.Contains(t, found.Detail, detail)
	}
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, created_at)
		select 'e-' || n, 'orders', now() - interval '15 days' from generate_series(1, 3600) n`)
	pace(health.Warning, "for a reconciliation")

	testkit.Exec(t, db, `insert into millrace.ledger_run (id, state, snapshot, lsn, anchor, watermark, plan, report, balanced)
		values (gen_random_uuid(), 'done', pg_current_snapshot(), '0/0', millrace.anchor(), now(), '{}', '{}', true);
		insert into millrace.retention_pace select at, at, 0, 0, 1800 from (select now() - interval '1 hour' as at) t`)
	pace(health.Warning, "1.0 written, 1.0 proven, 0.5 deleted. Events are 24 h past")

	testkit.Exec(t, db, "update millrace.retention_pace set deleted = 7200")
	pace(health.OK, "does not fall further behind")
}
