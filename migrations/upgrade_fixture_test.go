package migrations_test

import (
	"database/sql"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

// released is the version of 0.1.0. Users can have it, or any later one.
const released = 13

// databaseAt returns a database with four shards that has never had a later version.
func databaseAt(t *testing.T, version int) (*sql.DB, string) {
	t.Helper()
	script, err := migrations.SQL(migrations.Config{Shards: 4})
	require.NoError(t, err)
	last := fmt.Sprintf("is_applied) values (%d, true);", version)
	script, _, found := strings.Cut(script, last)
	require.True(t, found)
	db, dsn := testkit.Database(t)
	testkit.Exec(t, db, script+last)
	return db, dsn
}

func downTo(t *testing.T, db *sql.DB, version int) {
	t.Helper()
	for range newest - version {
		require.NoError(t, migrations.Down(t.Context(), db, migrations.Config{}))
	}
}

// fill gives every table a row.
func fill(t *testing.T, db *sql.DB) {
	t.Helper()
	rows, err := os.ReadFile("testdata/rows.sql")
	require.NoError(t, err)
	testkit.Exec(t, db, string(rows))
}
