//go:build gate

package retention_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/retention"
)

func TestLogRowsFollowTheirEvents(t *testing.T) {
	t.Parallel()
	r := newLogRig(t)
	for _, prefix := range []string{"a", "dead", "reused", "d", "newest"} {
		r.logged(prefix, 20*day)
	}
	r.consumed("mails", "%", 20*day)
	r.exec("delete from millrace.inbox where event_id = 'dead-2'")
	r.cursor("mails", 10)
	limited := r.withRole()
	config := retention.Config{BatchSize: 1}
	require.Zero(t, limited.clean(config).Rows(), "events wait for a reconciliation")
	r.reconciled()
	require.EqualValues(t, 9, limited.clean(config).Deleted["outbox"])
	r.written("reused", 1, 0)

	planned, err := limited.cleaner(config).PlanAsOf(t.Context(), time.Time{})
	require.NoError(t, err)
	require.EqualValues(t, 3, planned.Deleted["outbox_log"])
	require.Equal(t, planned.Deleted, limited.clean(config).Deleted)
	require.Equal(t, []string{"dead-1", ""}, testkit.Column[string](t, r.db, "select event_ids[1] from millrace.outbox_log order by first"))
}

func TestTheLogNeedsNoAnswerFromKafka(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	asksKafka := retention.Config{
		Outbox:    retention.Forever,
		Committed: func(context.Context, string, string) (map[int32]int64, error) { return nil, errors.New("no Kafka") },
		Retained:  func(context.Context, string) (time.Duration, error) { return 0, errors.New("no Kafka") },
	}
	r.clean(asksKafka)
	r.exec("select millrace.require_broker('postgres')")
	r.logged("a", 20*day)
	r.cursor("mails", 2)
	for _, config := range []retention.Config{asksKafka, {Outbox: retention.Forever, Yield: true}} {
		r.consumed("mails", "%", 20*day)
		require.EqualValues(t, 2, r.clean(config).Deleted["inbox"])
	}
}

func TestOtherBrokersNeedNoRightOnTheLog(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.written("a", 2, 20*day)
	r.sent("%")
	r.consumed("mails", "%", 20*day)
	r.reconciled()
	limited := r.withRole()
	r.exec("revoke all on millrace.outbox_log, millrace.inbox_cursor, millrace.inbox_lag, millrace.outbox_carrier from " +
		testkit.Scan[string](t, limited.db, "select quote_ident(current_user)"))
	require.EqualValues(t, 2, limited.clean(retention.Config{OtherBroker: true, Yield: true}).Deleted["outbox"])
}
