//go:build gate

package health_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/health"
	"github.com/millrace-go/millrace/internal/admin/switchover"
	"github.com/millrace-go/millrace/internal/carriers/replication"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/migrations"
)

func TestWhatDebeziumCannotGuaranteeIsNamed(t *testing.T) {
	dsn := testkit.StartPostgres(t, "wal_level=logical", "fsync=off").DSN()
	db := testkit.Open(t, "postgres", dsn)
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{}))
	p := newPatientOn(t, db, dsn)
	p.execute("insert into millrace.outbox_topic (topic, partitions) values ($1, 2), ('deleted', 1)", p.topic)
	require.NotContains(t, p.examine(), "carrier.partitions")
	_, err := switchover.Switch(t.Context(), db, switchover.SwitchConfig{To: replication.Debezium, Kafka: kafka.Connection{Brokers: testkit.Kafka(t)}},
		inbox.By{Actor: "operator", Reason: "test"})
	require.NoError(t, err)
	says := func(name string, status health.Status, text string) {
		t.Helper()
		require.Eventually(t, func() bool {
			check := p.examine()[name]
			return check.Status == status && strings.Contains(check.Detail, text)
		}, time.Minute, 100*time.Millisecond, "%s: %s", name, text)
	}

	says("carrier.partitions", health.OK, "")
	testkit.GrowTopic(t, testkit.Kafka(t), p.topic, 3)
	says("carrier.partitions", health.Warning, "has 3 partitions, but 2 were confirmed")
	p.alter("max.message.bytes", "50000")
	says("topic.max_message_bytes:"+p.topic, health.Failed, "producer.override.max.request.size")

	says("carrier.failover", health.OK, "no standby")
	standby := testkit.Open(t, "postgres", dsn+"&replication=database")
	require.NoError(t, standby.PingContext(t.Context()))
	if testkit.Scan[int](t, db, "show server_version_num") < 170000 {
		says("carrier.failover", health.Warning, "use the relay, or PostgreSQL 17")
		return
	}
	says("carrier.failover", health.Warning, "name the standbys' slots")
	p.execute("select pg_create_physical_replication_slot('standby')")
	p.execute("alter system set synchronized_standby_slots = 'standby'")
	p.execute("select pg_reload_conf()")
	says("carrier.failover", health.OK, "waits for the standbys")
	p.execute("select pg_drop_replication_slot('millrace_outbox')")
	p.execute("select pg_create_logical_replication_slot('millrace_outbox', 'pgoutput')")
	says("carrier.failover", health.Warning, "is no failover slot")
}
