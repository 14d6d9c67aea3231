//go:build gate

package migrations_test

import (
	"fmt"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

const newestVersion = "select max(version_id) from millrace.schema_version"

func TestAScriptTakesTheTablesFromItsVersionToTheNewest(t *testing.T) {
	t.Parallel()
	empty, _ := testkit.Database(t)
	testkit.Exec(t, empty, scriptFrom(t, 0))
	require.Equal(t, newest, testkit.Scan[int](t, empty, newestVersion))

	db, _ := databaseAt(t, released)
	fill(t, db)
	_, err := db.ExecContext(t.Context(), scriptFrom(t, released+1))
	require.ErrorContains(t, err, fmt.Sprintf("have version %d, but this script starts from %d", released, released+1))
	events := testkit.Scan[int](t, db, "select count(*) from millrace.outbox")
	testkit.Exec(t, db, scriptFrom(t, released))
	require.Equal(t, newest, testkit.Scan[int](t, db, newestVersion))
	require.Equal(t, events, testkit.Scan[int](t, db, "select count(*) from millrace.outbox"))
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{}))

	downTo(t, db, released)
	_, err = db.ExecContext(t.Context(), scriptFrom(t, released))
	require.ErrorContains(t, err, "holds decisions")

	for _, version := range []int{-1, newest} {
		_, err = migrations.SQLFrom(migrations.Config{}, version)
		require.Error(t, err)
	}
}

func TestAScriptGivesWayToATableInUse(t *testing.T) {
	t.Parallel()
	db, _ := databaseAt(t, released)
	writer, err := db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	_, err = writer.ExecContext(t.Context(), "lock table millrace.outbox in row exclusive mode")
	require.NoError(t, err)
	_, err = db.ExecContext(t.Context(), scriptFrom(t, released))
	require.Equal(t, postgres.LockNotAvailable, postgres.State(err))
	require.NoError(t, writer.Rollback())
	require.Equal(t, released, testkit.Scan[int](t, db, newestVersion))
}

func TestAScriptWhoseVersionIsReachedDoesNothing(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	hold(t, db, "inbox")
	for n, driver := range []string{"postgres", "pgx"} { // the second finds the tables of a later release
		for _, from := range []int{0, released, newest - 1} {
			testkit.Exec(t, testkit.Open(t, driver, dsn), scriptFrom(t, from))
		}
		require.Equal(t, newest+n+1, testkit.Scan[int](t, db, "select count(*) from millrace.schema_version"))
		testkit.Exec(t, db, "insert into millrace.schema_version (version_id, is_applied) values ($1, true)", newest+n+1)
	}
}

// Without -1, psql sends each statement alone.
func TestAScriptWorksWithoutATransaction(t *testing.T) {
	t.Parallel()
	whole, err := migrations.SQL(migrations.Config{})
	require.NoError(t, err)
	statement := regexp.MustCompile(`(?s)(?:--[^\n]*\n|'[^']*'|\$\$.*?\$\$|\$script\$.*?\$script\$|[^;])*;`)
	for script, from := range map[string]int{whole: 0, scriptFrom(t, released): released} {
		db, _ := testkit.Database(t)
		if from > 0 {
			db, _ = databaseAt(t, from)
		}
		for _, alone := range statement.FindAllString(script, -1) {
			testkit.Exec(t, db, alone)
		}
		require.Equal(t, newest, testkit.Scan[int](t, db, newestVersion))
	}
}
