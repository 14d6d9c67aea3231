package adopt_test

import (
	"database/sql"
	"errors"
	"slices"
	"testing"
	"time"

	wsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/components/forwarder"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/cmd/app/internal/adopt"
	"github.com/millrace-go/millrace/internal/admin/health"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestUnsentRowsOfWatermillsForwarderAreAWarning(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	check := func(as *sql.DB) string {
		checks, err := health.Examine(t.Context(), health.Services{DB: as, KafkaError: errors.New("none"), Forwarders: adopt.Backlogs}, health.Config{Timeout: time.Minute})
		require.NoError(t, err)
		at := slices.IndexFunc(checks, func(c health.Result) bool { return c.Name == "watermill.forwarder" })
		require.NotEqual(t, -1, at)
		return string(checks[at].Status) + ": " + checks[at].Detail
	}
	write := func(schema wsql.SchemaAdapter, table string, wrapped bool, rows int) {
		var publisher message.Publisher
		publisher, err := wsql.NewPublisher(wsql.BeginnerFromStdSQL(db), wsql.PublisherConfig{SchemaAdapter: schema, AutoInitializeSchema: true}, nil)
		require.NoError(t, err)
		if wrapped {
			publisher = forwarder.NewPublisher(publisher, forwarder.PublisherConfig{ForwarderTopic: table})
		}
		for range rows {
			require.NoError(t, publisher.Publish(table, message.NewMessage("id", []byte("{}"))))
		}
	}
	write(wsql.DefaultPostgreSQLSchema{}, "plain", false, 1)
	write(wsql.DefaultPostgreSQLSchema{}, "Events", true, 2)
	write(wsql.PostgreSQLQueueSchema{}, "queue", true, 1)
	testkit.Exec(t, db, `update watermill_queue set acked = true;
		create table "watermill_offsets_Events" as select '' as consumer_group, "offset" as offset_acked, transaction_id as last_processed_transaction_id
		  from "watermill_Events" where "offset" = 2`)
	require.Equal(t, "ok: found no unsent row in a table of Watermill's forwarder", check(db))

	write(wsql.DefaultPostgreSQLSchema{}, "Events", true, 15)
	write(wsql.PostgreSQLQueueSchema{}, "queue", true, 3)
	write(wsql.DefaultPostgreSQLSchema{}, "unread", true, 4)
	require.Regexp(t, `^warning: .*: 15 in public."watermill_Events", 3 in public.watermill_queue, 4 in public.watermill_unread\. `, check(db))

	testkit.Exec(t, db, "create schema closed; alter table watermill_queue set schema closed")
	relay := testkit.Open(t, "postgres", testkit.As(t, dsn, migrations.Relay))
	require.Regexp(t, `^ok: .*not examined: 4, such as closed.watermill_queue \(this role may not read it\)$`, check(relay))
}
