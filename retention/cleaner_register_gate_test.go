//go:build gate

package retention_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/retention"
)

// yields requires that a cleaner in a service deletes nothing, and says why.
func (r *rig) yields(config retention.Config, why string) {
	r.Helper()
	config.Yield = true
	result, err := r.cleaner(config).Clean(r.Context())
	require.ErrorContains(r, err, why)
	require.Zero(r, result.Rows())
}

func TestACleanerYieldsToOneThatMayKeepMore(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for why, other := range map[string]retention.Config{
		"720h0m0s for Outbox, not 336h0m0s": {Outbox: 30 * day},
		"forever for Audit":                 {Audit: retention.Forever},
		"archives events in":                {Archive: t.TempDir()},
		"Referenced hook":                   {Referenced: func(context.Context, []retention.Event) error { return nil }},
		"committed offsets":                 {Committed: func(context.Context, string, string) (map[int32]int64, error) { return nil, nil }},
		"how long topics keep":              {Retained: func(context.Context, string) (time.Duration, error) { return 0, nil }},
	} {
		r.exec("delete from millrace.retention_cleaner")
		r.clean(other)
		r.provable(5)
		r.yields(retention.Config{}, why)
		other.Yield = true
		r.clean(other) // equal settings, and another cleaner that keeps less
		r.exec("delete from millrace.outbox; delete from millrace.outbox_receipt_batch; delete from millrace.inbox")
	}
	r.exec("delete from millrace.retention_cleaner")
	r.clean(retention.Config{})
	r.yields(retention.Config{OtherBroker: true}, "waits for reconciliations")
}

func TestACleanerThatWaitsForTheLeaseIsRecorded(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.provable(5)
	r.exec("update millrace.retention_control set cleaner_id = gen_random_uuid(), lease_until = now() + interval '1 hour'")
	_, err := r.cleaner(retention.Config{Outbox: 30 * day}).Clean(t.Context())
	require.ErrorIs(t, err, retention.ErrHeld)
	r.exec("update millrace.retention_control set lease_until = now()")
	r.yields(retention.Config{}, "for Outbox")
}

func TestACleanerThatYieldsNeedsAllPrivilegesOfRetention(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.provable(5)
	service := &rig{t, testkit.Open(t, "postgres", testkit.As(t, r.dsn, migrations.Consumer, migrations.Relay)), r.dsn}
	service.yields(retention.Config{}, "lacks the privilege to delete from outbox, ")
	service.db = testkit.Open(t, "postgres", testkit.As(t, r.dsn, migrations.Retention))
	require.EqualValues(t, 5, service.clean(retention.Config{Yield: true}).Deleted["outbox"])
	require.EqualValues(t, 5, service.clean(retention.Config{Yield: true}).Deleted["inbox"])
}
