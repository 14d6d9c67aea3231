package handlers_test

import (
	"database/sql"
	"fmt"
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/outbox"
)

var (
	seatSold = handlers.Event[string]{Topic: "seats", Type: "sold", Aggregate: "seat", AggregateID: func(id string) string { return id }}
	seatSeen = handlers.Event[string]{Topic: "seats", Type: "seen"}
)

const invalidParameterValue = "22023"

func TestSQLWritesTheRowThatGoWritesAndCountsItsSizeAlike(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	const sold, seen = `'seats', 'sold', '"ä1"', 'seat', 'ä1'`, `'seats', 'seen', '"ä1"'`
	noon := time.Date(2100, 1, 10, 12, 0, 0, 0, time.UTC)
	for _, c := range []struct {
		arguments  string
		declared   handlers.Event[string]
		attributes []event.Attribute
	}{
		{sold, seatSold, nil},
		{seen, seatSeen, nil},
		{sold + ", 7", seatSold, []event.Attribute{event.Aggregate("seat", "ä1", 7)}},
		{sold + ", partition_key => 'hall'", seatSold, []event.Attribute{event.PartitionKey("hall")}},
		{sold + ", partition_key => 'ä1'", seatSold, []event.Attribute{event.PartitionKey("ä1")}},
		{sold + ", partition_key => ''", seatSold, []event.Attribute{event.PartitionKey("")}},
		{seen + ", partition_key => '', tenant => ''", seatSeen, []event.Attribute{event.PartitionKey(""), event.Tenant("")}},
		{seen + ", tenant => 'acmé', event_kind => 'command', event_version => 12", seatSeen, []event.Attribute{event.Tenant("acmé"), event.Command(), event.SchemaVersion(12)}},
		{seen + ", deliver_at => '2100-01-10 13:00+01'", seatSeen, []event.Attribute{event.DeliverAt(noon)}},
		{seen + ", deliver_at => '2100-01-10 12:00:00.25Z'", seatSeen, []event.Attribute{event.DeliverAt(noon.Add(time.Second / 4))}},
		{`'seats', 'seen', payload_bytes => convert_to('"ä1"', 'UTF8')`, seatSeen, nil},
	} {
		attributes := append([]event.Attribute{event.WithID("é"), event.CausedBy(`"ü`), event.Meta(event.TimeKey, "2030-01-01T00:00:00Z")}, c.attributes...)
		fromGo := func(tx *sql.Tx, limit int) error {
			to, err := outbox.NewContextPublisher(outbox.PublisherConfig{MaxRecordBytes: limit}, nil)
			require.NoError(t, err)
			return c.declared.Publish(event.ContextWithTx(t.Context(), tx), to, "ä1", attributes...)
		}
		fromSQL := func(tx *sql.Tx, limit int) error {
			_, err := tx.Exec("select millrace.publish("+c.arguments+", event_id => 'é', metadata => $1, max_record_bytes => $2)",
				`{"causation_id": "\"ü", "event_time": "2030-01-01T00:00:00Z"}`, limit)
			return err
		}
		observe := func(write func(*sql.Tx, int) error) (row string, size int) {
			tx := testkit.Begin(t, db)
			refusal := regexp.MustCompile(`would be (\d+) bytes`).FindStringSubmatch(fmt.Sprint(write(tx, 1)))
			require.NoError(t, tx.Rollback())
			require.NotEmpty(t, refusal, c.arguments)
			size, err := strconv.Atoi(refusal[1])
			require.NoError(t, err)
			tx = testkit.Begin(t, db)
			require.NoError(t, write(tx, size), c.arguments)
			row = testkit.Scan[string](t, tx, "select (to_jsonb(o) - '{position, created_at, xid}'::text[])::text from millrace.outbox o")
			require.NoError(t, tx.Rollback())
			return row, size
		}
		goRow, goSize := observe(fromGo)
		sqlRow, sqlSize := observe(fromSQL)
		assert.Equal(t, goRow, sqlRow, c.arguments)
		assert.Equal(t, goSize, sqlSize, c.arguments)
	}
}

func TestSQLRefusesBadEventsAndSaysWhy(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	const valid = `'t', 'e', '1', `
	for arguments, reason := range map[string]string{
		`null, 'e', '1'`:                                         "topic NULL must have",
		`'a b', '', '1'`:                                         `or ".."; event_type is missing`,
		`'..', 'e', '1'`:                                         "topic '..'",
		`'ä', 'e', '1'`:                                          "topic 'ä'",
		`repeat('t', 250), 'e', '1'`:                             "1 to 249",
		`'t', repeat('ä', 128), '1'`:                             "event_type is 256 bytes long",
		`'t', 'e', null`:                                         "exactly one of payload",
		`'t', 'e', to_jsonb(repeat('x', 1000000))`:               fmt.Sprint("the limit is ", outboxdb.DefaultMaxRecordBytes),
		valid + `tombstone => true`:                              "exactly one of payload",
		valid + `'seat', null`:                                   "aggregate_id NULL go together",
		valid + `'seat', ''`:                                     "go together",
		valid + `aggregate_version => 1`:                         "go together",
		valid + `'seat', '1', 0`:                                 "aggregate_version 0 is not positive",
		valid + `'seat', repeat('1', 256)`:                       "aggregate_id is 256 bytes long",
		valid + `'seat', '1', deliver_at => now()`:               "after later versions",
		valid + `deliver_at => 'infinity'`:                       "years 1 and 9999",
		valid + `event_version => null`:                          "event_version NULL",
		valid + `event_kind => 'wish'`:                           "neither fact nor command",
		valid + `event_id => ''`:                                 "event_id is empty",
		valid + `event_id => 'a' || chr(10)`:                     "control character",
		valid + `event_id => chr(133)`:                           "control character",
		valid + `metadata => '[]'`:                               "metadata is a JSON array",
		valid + `metadata => '{"a": 1}'`:                         "metadata 'a' is a JSON number",
		valid + `metadata => '{"": ""}'`:                         "empty key",
		valid + `metadata => '{"tenant": "a"}'`:                  "key tenant: pass the argument",
		valid + `max_record_bytes => null`:                       "max_record_bytes NULL",
		valid + `metadata => '{"_watermill_delayed_for": "1s"}'`: "pass deliver_at",
		valid + `metadata => '{"_watermill_message_uuid": "a"}'`: "reserved by Watermill",
	} {
		_, err := db.Exec("select millrace.publish(" + arguments + ")")
		assert.Equal(t, invalidParameterValue, postgres.State(err), arguments)
		assert.Contains(t, fmt.Sprint(err), reason, arguments)
	}
}

func TestAWritersPrivilegesSufficeForPublishAndNoOthers(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	const publish = "select millrace.publish('seats', 'sold', aggregate_type => 'seat', aggregate_id => '1', tombstone => true)"
	_, err := testkit.Open(t, "pgx", testkit.As(t, dsn, migrations.Consumer)).Exec(publish)
	require.Equal(t, postgres.InsufficientPrivilege, postgres.State(err))

	testkit.Exec(t, db, `
		insert into millrace.outbox (event_id, topic, aggregate_type, aggregate_id, aggregate_version) values ('plain', 'seats', 'seat', '1', 4);
		create function public.gen_random_uuid() returns uuid language sql as 'select null::uuid'`)
	tx := testkit.Begin(t, testkit.Open(t, "pgx", testkit.As(t, dsn, migrations.Writer)))
	testkit.Exec(t, tx, "set local search_path = public, pg_catalog; set local synchronous_commit = off")
	id := uuid.MustParse(testkit.Scan[string](t, tx, publish))
	require.Equal(t, "on", testkit.Scan[string](t, tx, "show synchronous_commit"))
	require.NoError(t, tx.Commit())

	require.Equal(t, uuid.Version(7), id.Version())
	require.WithinDuration(t, time.Now(), time.Unix(id.Time().UnixTime()), patience)
	require.Equal(t, 5, testkit.Scan[int](t, db, "select aggregate_version from millrace.outbox where event_id = $1 and payload is null", id.String()))
}
