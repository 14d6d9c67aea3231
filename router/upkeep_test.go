package router_test

import (
	"context"
	"database/sql"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/retentionrule"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/retention"
	"github.com/millrace-go/millrace/router"
)

const oldEvent = "insert into millrace.outbox (event_id, topic, created_at) values ('old', 'orders', now() - interval '15 days')"

// relaying runs a router whose broker accepts everything, until the test ends.
func relaying(t *testing.T, db *sql.DB, upkeep router.UpkeepConfig, logger watermill.LoggerAdapter) *router.Router {
	t.Helper()
	publisher := &flakyPublisher{}
	publisher.up.Store(true)
	upkeep.Retention.Interval = 10 * time.Millisecond
	r, err := router.New(db, router.Config{Publisher: publisher, Upkeep: upkeep}, logger)
	require.NoError(t, err)
	ended := make(chan error, 1)
	go func() { ended <- r.Run(t.Context()) }()
	t.Cleanup(func() { require.NoError(t, <-ended) })
	return r
}

// idleSchedule never reconciles.
type idleSchedule struct{}

func (idleSchedule) Run(context.Context) {}
func (idleSchedule) Close() error        { return nil }

func TestUpkeepWaitsForItsReconciliation(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	testkit.Exec(t, db, oldEvent)
	upkeep := router.UpkeepConfig{Reconciliation: idleSchedule{}}
	require.ErrorContains(t, router.Config{ConsumeOnly: true, Upkeep: upkeep}.Validate(), "upkeep is off")
	upkeep.Mode = router.UpkeepOn
	r := relaying(t, db, upkeep, nil)
	require.Eventually(t, func() bool { return r.RetentionStats().Kept[retentionrule.KeptUnreconciled] == 1 }, time.Minute, 10*time.Millisecond)
}

func TestUpkeepWithoutPrivilegesLogsWhyAndTheRelayWorks(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, oldEvent)
	log := watermill.NewCaptureLogger()
	relaying(t, testkit.Open(t, "postgres", testkit.As(t, dsn, migrations.Relay)), router.UpkeepConfig{Mode: router.UpkeepOn}, log)
	require.Eventually(t, func() bool {
		return testkit.Scan[bool](t, db, "select exists (select from millrace.outbox_receipt)") &&
			slices.ContainsFunc(log.Captured()[watermill.ErrorLogLevel], func(m watermill.CapturedMessage) bool {
				return strings.Contains(m.Err.Error(), "lacks the privilege")
			})
	}, time.Minute, 10*time.Millisecond)
}

func TestBadSettingsOfUpkeepAreNamed(t *testing.T) {
	err := router.Config{ConsumeOnly: true, Upkeep: router.UpkeepConfig{Mode: "yes", Retention: retention.Config{Schema: "other", Outbox: -1}}}.Validate()
	for _, field := range []string{"Upkeep.Mode", "Upkeep.Retention.Schema", "Outbox -1ns"} {
		require.ErrorContains(t, err, field)
	}
}
