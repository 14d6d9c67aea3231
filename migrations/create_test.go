package migrations_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

const versionTransactions = "select count(distinct xmin::text) from millrace.schema_version"

// It is not parallel, because other tests that create a schema take room in the server's lock table.
func TestAFirstMigrationThatFailsLeavesNothing(t *testing.T) {
	db := testkit.DB(t)
	testkit.Exec(t, db, `create function refuse() returns event_trigger language plpgsql as $$ begin
			if to_regclass('millrace.outbox_kafka') is not null then raise 'not this table'; end if;
		end $$;
		create event trigger refuse on ddl_command_end when tag in ('CREATE TABLE') execute function refuse()`)
	require.ErrorContains(t, migrations.Up(t.Context(), db, migrations.Config{}), "not this table")
	require.True(t, testkit.Scan[bool](t, db, "select to_regnamespace('millrace') is null"))

	testkit.Exec(t, db, "drop event trigger refuse")
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{}))
	require.Equal(t, 1, testkit.Scan[int](t, db, versionTransactions))
	require.Equal(t, newest+1, testkit.Scan[int](t, db, "select count(*) from millrace.schema_version"))
}
