package carriers_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/switchover"
	"github.com/millrace-go/millrace/internal/carriers/replication"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
)

func TestSwitchNeedsLogicalDecoding(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	config := switchover.SwitchConfig{To: replication.Debezium, Kafka: kafka.Connection{Brokers: testkit.Kafka(t)}, DryRun: true}
	switched, err := switchover.Switch(t.Context(), db, config, inbox.By{})
	if testkit.Scan[string](t, db, "show wal_level") == "logical" {
		require.NoError(t, err)
		return
	}
	require.ErrorIs(t, err, switchover.ErrObstacles)
	require.Len(t, switched.Obstacles, 1)
	require.Contains(t, switched.Obstacles[0], "Debezium needs logical")
}

func TestSwitchConfigNamesEveryBadField(t *testing.T) {
	t.Parallel()
	err := switchover.SwitchConfig{To: replication.Debezium, Schema: "A", Publication: "a b", Slot: "a'b", Timeout: -1}.Validate()
	for _, field := range []string{"Schema", "Kafka", "Publication", "Slot", "Timeout"} {
		require.ErrorContains(t, err, field)
	}
	require.ErrorContains(t, switchover.SwitchConfig{}.Validate(), "To")
}
