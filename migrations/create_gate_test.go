//go:build gate

package migrations_test

import (
	"fmt"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestSchemasThatAreCreatedAtOnceDoNotFillTheLockTable(t *testing.T) {
	t.Parallel()
	const schemas = 12
	db := testkit.Open(t, "pgx", testkit.StartPostgres(t, "fsync=off", "max_connections=20", "max_locks_per_transaction=64").DSN())
	var wg sync.WaitGroup
	for i := range schemas {
		wg.Go(func() {
			assert.NoError(t, migrations.Up(t.Context(), db, migrations.Config{Schema: fmt.Sprint("tenant_", i)}))
		})
	}
	wg.Wait()
	for i := range schemas {
		require.Equal(t, newest, testkit.Scan[int](t, db, fmt.Sprintf("select max(version_id) from tenant_%d.schema_version", i)))
	}
}

// If this fails, raise the number in sql/room_for_locks.sql.
func TestCreatingASchemaTakesUnderAThousandLocks(t *testing.T) {
	t.Parallel()
	script, err := migrations.SQL(migrations.Config{})
	require.NoError(t, err)
	tx, err := testkit.DB(t).BeginTx(t.Context(), nil)
	require.NoError(t, err)
	testkit.Exec(t, tx, script)
	require.Less(t, testkit.Scan[int](t, tx, "select count(*) from pg_locks where pid = pg_backend_pid()"), 1000)
	require.NoError(t, tx.Rollback())
}

func TestARoleThatCannotSeeTheLocksCreatesASchema(t *testing.T) {
	t.Parallel()
	i := newInstall(t, "millrace")
	i.exec("revoke select on pg_locks from public")
	i.upgrade(byUp(t), i.as(i.owner), 0)
}
