package retention_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/retentionrule"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/retention"
)

func TestADedupWindowShorterThanWhatCanBeReplayedIsRefusedWithBothNumbers(t *testing.T) {
	db := testkit.DB(t)
	config := retention.Config{TopicRetention: 12 * day}
	_, err := retention.NewCleaner(db, config, nil)
	require.ErrorIs(t, err, retention.ErrWindow)
	require.ErrorContains(t, err, "336h0m0s is less than 360h0m10s")
	config.TopicRetention = 11*day - 10*time.Second
	_, err = retention.NewCleaner(db, config, nil)
	require.NoError(t, err, "14 days = topic + 3 days + 10 s")
	config.TopicRetention, config.Inbox, config.ExternalEffects = 1000*day, retention.Forever, retention.Forever
	require.NoError(t, config.Validate())
}

func TestATopicThatKeepsRecordsForEverHasToBeAccepted(t *testing.T) {
	config := retention.Config{TopicRetention: retention.Forever}
	err := config.Validate()
	require.ErrorIs(t, err, retentionrule.ErrUnlimited)
	require.ErrorContains(t, err, "336h0m0s")
	config.AcceptUnlimitedTopics = true
	require.NoError(t, config.Validate())
}

func TestAReplayHorizonWithoutEndIsNeverCovered(t *testing.T) {
	window := retention.Window{Dedup: 14 * day, ReplayHorizon: retention.Forever}
	require.ErrorIs(t, window.Check(7*day), retention.ErrWindow)
}

func TestValidateNamesEveryBadField(t *testing.T) {
	err := retention.Config{
		Schema: "A", Outbox: -1, Inbox: 20 * day, InboxDuplicates: -1, Parked: -1, Audit: -1, Replays: -1, ExternalEffects: 19 * day, Findings: -2,
		ReplayHorizon: -1, RelayLease: -1, Interval: -1, Lease: -1, Patience: -1, BatchSize: -1, BatchBytes: -1, Pause: -1, LockTimeout: -1,
		MaxReplicationLag: -1, MaxLockWaits: -1,
	}.Validate()
	for _, field := range []string{
		"Schema", "Outbox", "InboxDuplicates", "Parked", "Audit", "Replays", "ExternalEffects", "Findings", "ReplayHorizon", "RelayLease", "Interval",
		"Lease", "Patience", "BatchSize", "BatchBytes", "Pause", "LockTimeout", "MaxReplicationLag", "MaxLockWaits",
	} {
		require.ErrorContains(t, err, field)
	}
	require.NoError(t, retention.Config{}.Validate())
	_, err = retention.NewCleaner(nil, retention.Config{}, nil)
	require.ErrorContains(t, err, "the database is missing")
	require.Error(t, retention.RestoreConfig{BatchSize: -1, LockTimeout: -1}.Validate())
}
