//go:build gate

package carriers_test

import (
	"errors"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/carrier"
	"github.com/millrace-go/millrace/internal/admin/switchover"
	"github.com/millrace-go/millrace/internal/carriers"
	"github.com/millrace-go/millrace/internal/carriers/replication"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
)

func offsetsAdvised(t *testing.T, s *shop) {
	for _, situation := range []string{"first switch", "slot of a restored disk", "lost slot", "second switch"} {
		switch situation {
		case "lost slot":
			testkit.Exec(t, s.db, "select pg_drop_replication_slot($1)", s.name)
		case "second switch":
			s.switchTo(replication.Relay)
		}
		remains := s.switchTo(replication.Debezium).Remains
		require.Len(t, remains, 2, situation)
		require.Contains(t, remains[0], "delete its offsets", situation)
	}
	s.holdSlot()
	require.Empty(t, s.switchTo(replication.Debezium).Remains, "a connector that reads its slot keeps its offsets")
}

// holdSlot reads the slot and confirms nothing, like a connector whose offset is ahead of the WAL.
func (s *shop) holdSlot() { s.readSlot(s.dsn, "FF/0") }

func (s *shop) readSlot(dsn, offset string) {
	conn, err := pgconn.Connect(s.t.Context(), dsn+"&replication=database")
	require.NoError(s.t, err)
	s.t.Cleanup(func() { conn.Conn().Close() })
	conn.Exec(s.t.Context(), "START_REPLICATION SLOT "+s.name+" LOGICAL "+offset+" (proto_version '1', publication_names '"+s.name+"')")
	require.Eventually(s.t, func() bool { return s.status().SlotState == replication.SlotActive }, patience, tick)
}

// connectorFile returns the connector's properties, for the shop's slot.
func (s *shop) connectorFile() string {
	file, err := os.ReadFile("../../deploy/debezium/connector.properties")
	require.NoError(s.t, err)
	return strings.ReplaceAll(string(file), "millrace_outbox", s.name)
}

// connectAt reads the slot from an offset, as the role of role.sql. It returns the connector's heartbeat.
func (s *shop) connectAt(offset string) (heartbeat func() error) {
	role := s.name + "_debezium"
	testkit.Exec(s.t, testkit.Open(s.t, "postgres", s.dsn), "create role "+role+" login replication password '"+testkit.RolePassword+"'")
	dsn := testkit.Login(s.t, s.dsn, role, testkit.RolePassword)
	s.readSlot(dsn, offset)
	db := testkit.Open(s.t, "postgres", dsn)
	query := regexp.MustCompile(`heartbeat.action.query=(.*)`).FindStringSubmatch(strings.ReplaceAll(s.connectorFile(), "\\\n", ""))[1]
	return func() error {
		_, err := db.ExecContext(s.t.Context(), query)
		return err
	}
}

func offsetsAhead(t *testing.T, s *shop) {
	s.switchTo(replication.Debezium)
	s.write(order("a", 1))
	require.ErrorContains(t, s.connectAt("FF/0")(), "millrace carrier switch debezium")
	require.Equal(t, replication.SlotNone, s.status().SlotState, "without its slot, a connector that has offsets cannot start")
	s.write(order("a", 2))

	require.True(t, s.switchTo(replication.Debezium).Changed)
	s.write(order("a", 3))
	require.Equal(testkit.Promise(t), []string{"a-1", "a-2", "a-3"}, s.carryOnce())
}

func offsetsAtTheEnd(t *testing.T, s *shop) {
	s.switchTo(replication.Debezium)
	s.write(order("a", 1)) // the connector has stored its offset after this event, and has not told the slot
	require.NoError(t, s.connectAt(testkit.Scan[string](t, s.db, "select pg_current_wal_lsn()::text"))())
	require.Equal(t, replication.SlotActive, s.status().SlotState)
}

func slotStandsStill(t *testing.T, s *shop) {
	s.write(order("before the switch", 1))
	testkit.Exec(t, s.db, "select pg_current_xact_id()") // the slot is younger than the event's first transaction
	s.switchTo(replication.Debezium)
	s.holdSlot()
	problemsAfter := func(later string) []carrier.Problem {
		testkit.Exec(t, s.db, "create or replace function millrace.clock() returns timestamptz language sql as $$ select clock_timestamp() + interval '"+later+"' $$")
		defer s.startReceipts()()
		require.Eventually(t, func() bool { return s.status().ReceiptsBy != "" }, patience, tick)
		return s.status().Problems
	}
	require.Empty(t, problemsAfter("-1 hour"), "the event has not waited long")

	problems := problemsAfter("1 hour")
	require.Len(t, problems, 1)
	require.Contains(t, problems[0].Detail, "does not move")
	require.Contains(t, problems[0].Detail, "delete its offsets")

	testkit.Exec(t, s.db, `insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version, sent_at)
		values (0, 0, '{0}', '{0}', '{0}', '{1}', 1, now() + interval '2 hours')`)
	require.Empty(t, problemsAfter("1 hour"), "other events arrive, so the connector is only behind")
}

func failoverSlot(t *testing.T, s *shop) {
	s.switchTo(replication.Debezium)
	require.Equal(t, testkit.Scan[int](t, s.db, "show server_version_num") >= 170000,
		testkit.Scan[bool](t, s.db, `select to_jsonb(s) @> '{"failover": true}' from pg_replication_slots s where slot_name = $1`, s.name))
}

func (s *shop) limit(topic string, bytes int) {
	s.t.Helper()
	testkit.AlterTopic(s.t, s.kafka.Brokers, topic, "max.message.bytes", strconv.Itoa(bytes))
}

func sizeAdvised(t *testing.T, s *shop) {
	other := testkit.Topic(t, 1)
	testkit.Exec(t, s.db, "insert into millrace.outbox_topic (topic, partitions) values ($1, 1), ('deleted', 1)", other)
	s.write(order("unsent", 1))
	dry := s.config(replication.Debezium)
	dry.DryRun = true
	advises := func(text string) {
		t.Helper()
		planned, err := switchover.Switch(t.Context(), s.db, dry, by)
		require.NoError(t, err)
		require.NotEmpty(t, planned.Remains)
		require.Contains(t, planned.Remains[0], text)
	}
	s.limit(other, 5_000_000)
	advises("offsets") // the lowest limit is the default
	s.limit(s.topic, 6_000_000)
	advises("max.request.size=5000000, the limit of topic " + other)
	s.limit(s.topic, 100_000)
	advises("max.request.size=100000, the limit of topic " + s.topic)
	s.limit(s.topic, 2000)
	advises("max.request.size=2000 and producer.override.batch.size=2000")
}

func addedPartitions(t *testing.T, s *shop) {
	s.switchTo(replication.Debezium)
	log := watermill.NewCaptureLogger()
	receipts, err := carriers.NewReceipts(s.asRelay(), carriers.ReceiptsConfig{Kafka: s.kafka, Interval: 50 * time.Millisecond}, log)
	require.NoError(t, err)
	s.background(receipts.Run)
	s.write(order("a", 1))
	s.carryOnce()
	s.awaitCount(3, "select coalesce(max(partitions), 0) from millrace.outbox_topic")

	testkit.GrowTopic(t, s.kafka.Brokers, s.topic, 4)
	require.Eventually(t, func() bool {
		return slices.ContainsFunc(log.Captured()[watermill.ErrorLogLevel], func(line watermill.CapturedMessage) bool {
			return errors.Is(line.Err, outbox.ErrPartitionsChanged)
		})
	}, patience, tick)
	require.NoError(t, s.operator().ConfirmPartitions(t.Context(), s.topic, 4, by.Reason, false))
}
