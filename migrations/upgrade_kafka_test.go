package migrations_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestUpgradeAssumesJavasPartitionerForAnOutboxThatWasInUse(t *testing.T) {
	t.Parallel()
	const (
		before = 54
		stored = "select concat_ws(' ', partitioner, assumed, cluster_id) from millrace.outbox_kafka"
		relays = `insert into millrace.outbox_relay (relay_id, name, lease_ms, cluster_id, lease_until)
			select gen_random_uuid(), 'r', 1, cluster, now() + hours * interval '1 hour' from (values `
	)
	require.Equal(t, "sarama t", testkit.Scan[string](t, testkit.Migrated(t), stored), "a new outbox")
	db, _ := databaseAt(t, before)
	for _, c := range []struct{ name, rows, want string }{
		{"never used", "select", "sarama t"},
		{"its events are deleted", "insert into millrace.outbox (event_id, topic) values ('e', 'orders'); delete from millrace.outbox", "java t"},
		{"moved without sequences", "insert into millrace.outbox_topic values ('orders', 6)", "java t"},
		{"the live relays agree", relays + "('a', 1), ('a', 1), (null, 1), ('b', -1)) v (cluster, hours)", "java t a"},
		{"the live relays disagree", relays + "('a', 1), ('b', 1)) v (cluster, hours)", "java t"},
	} {
		testkit.Exec(t, db, "truncate millrace.outbox, millrace.outbox_topic, millrace.outbox_relay restart identity; "+c.rows)
		require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{}))
		require.Equal(t, c.want, testkit.Scan[string](t, db, stored), c.name)
		downTo(t, db, before)
	}
}

func TestATopicsPartitionerOutlastsDownAndUp(t *testing.T) {
	t.Parallel()
	const (
		before = 60
		stored = "select string_agg(concat_ws(' ', topic, partitions, partitioner), ', ' order by topic) from millrace.outbox_topic"
	)
	db, _ := databaseAt(t, before)
	testkit.Exec(t, db, "insert into millrace.outbox_topic values ('orders', 6)")
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{}))
	testkit.Exec(t, db, "insert into millrace.outbox_topic (topic, partitions, partitioner) values ('moved', 1000000003, 'java'), ('users', 1000000003, 'java')")
	downTo(t, db, before)
	testkit.Exec(t, db, "update millrace.outbox_topic set partitions = 3 where topic = 'moved'")
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{}))
	require.Equal(t, "moved 3, orders 6, users 1000000003 java", testkit.Scan[string](t, db, stored))
}
