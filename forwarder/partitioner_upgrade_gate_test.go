//go:build gate

package forwarder_test

import (
	"database/sql"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/outbox"
)

// upgradeAgain returns to the last version without a stored partitioner, keeping all events, and migrates from there.
func upgradeAgain(t *testing.T, db *sql.DB) {
	t.Helper()
	for testkit.Scan[int](t, db, "select max(version_id) from millrace.schema_version") > 54 {
		require.NoError(t, migrations.Down(t.Context(), db, migrations.Config{}))
	}
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{}))
	require.Equal(t, "java t", testkit.Scan[string](t, db, storedPartitioner))
}

func confirmingPartitions(t *testing.T, db *sql.DB) kafka.PublisherConfig {
	t.Helper()
	partitions, err := outbox.NewPartitions(db, "")
	require.NoError(t, err)
	return kafka.PublisherConfig{CheckPartitions: partitions.Check}
}

func TestNoKeyMovesIfAnUpgradeDropsTheSetting(t *testing.T) {
	t.Parallel()
	for _, shards := range []int{1, 64} {
		for _, earlier := range []kafka.Partitioner{kafka.PartitionerJava, kafka.PartitionerSarama} {
			t.Run(fmt.Sprint(shards, " shards, ", earlier), func(t *testing.T) {
				t.Parallel()
				if shards == 1 {
					testkit.AsInReadme(t)
				}
				db, topic := testkit.Migrated(t), testkit.Topic(t, 6)
				config := confirmingPartitions(t, db)
				before := config
				before.Partitioner = earlier
				relayKeys(t, db, topic, before)
				writeKeys(t, db, topic)
				upgradeAgain(t, db)
				sent, err := relayOnce(t, db, toKafka(t, testkit.Kafka(t), config))
				require.NoError(t, err)
				require.Equal(t, placedKeys, sent, "the events that were pending")
				requireKeysStayed(t, topic, 2)

				testkit.Exec(t, db, "delete from millrace.outbox; delete from millrace.outbox_receipt_batch")
				upgradeAgain(t, db)
				empty := testkit.Topic(t, 6)
				relayKeys(t, db, empty, config)
				publishKeys(t, empty, earlier)
				requireKeysStayed(t, empty, 2) // after retention, only the first topic's records show the partitioner
			})
		}
	}
}

func TestAnUpgradeTrustsItsOwnReceiptsMoreThanASharedTopic(t *testing.T) {
	t.Parallel()
	for own, other := range map[kafka.Partitioner]kafka.Partitioner{
		kafka.PartitionerJava: kafka.PartitionerSarama, kafka.PartitionerSarama: kafka.PartitionerJava,
	} {
		db, topic := testkit.Migrated(t), testkit.Topic(t, 6)
		relayKeys(t, db, topic, kafka.PublisherConfig{Partitioner: own}) // without CheckPartitions, so only Kafka knows their number
		for range 4 {
			publishKeys(t, topic, other)
		}
		upgradeAgain(t, db)
		relayKeys(t, db, topic, kafka.PublisherConfig{})
		require.Equal(t, string(own)+" f", testkit.Scan[string](t, db, storedPartitioner))
	}
}
