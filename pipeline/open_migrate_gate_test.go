//go:build gate

package pipeline_test

import (
	"database/sql"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

func openAndClose(t *testing.T, address string, migrate bool) error {
	t.Helper()
	p, err := pipeline.Open(t.Context(), address, pipeline.Config{Broker: pipeline.Postgres, Migrate: migrate}, &testkit.Log{})
	if err != nil {
		return err
	}
	return p.Close()
}

func pendingMigrations(t *testing.T, db *sql.DB) (pending int) {
	t.Helper()
	all, err := migrations.Status(t.Context(), db, migrations.Config{})
	require.NoError(t, err)
	for _, m := range all {
		if !m.Applied {
			pending++
		}
	}
	return pending
}

func TestReplicasMigrateAtTheSameTime(t *testing.T) {
	t.Parallel()
	for name, through := range map[string]func(t testing.TB, dsn string) string{
		"directly":            func(_ testing.TB, dsn string) string { return dsn },
		"with one connection": func(_ testing.TB, dsn string) string { return dsn + "&pool_max_conns=1" },
		"behind a pooler":     testkit.PgBouncer,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db, dsn := testkit.Database(t)
			address := through(t, dsn)
			startAll := func() {
				var replicas sync.WaitGroup
				for range 6 {
					replicas.Go(func() { assert.NoError(t, openAndClose(t, address, true)) })
				}
				replicas.Wait()
				require.Zero(t, pendingMigrations(t, db))
				require.Zero(t, testkit.Scan[int](t, db, "select count(*) - count(distinct version_id) from millrace.schema_version"))
			}
			startAll()
			require.NoError(t, migrations.Down(t.Context(), db, migrations.Config{}))
			startAll()
		})
	}
}

func TestWithoutMigrateOpenNamesBothWaysAndCreatesNothing(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.Database(t)
	err := openAndClose(t, dsn, false)
	require.ErrorIs(t, err, outbox.ErrNotMigrated)
	require.EqualError(t, err, `pipeline: open: schema millrace lacks migration 1: run "millrace migrate up", or set Migrate in pipeline.Config`)
	require.True(t, testkit.Scan[bool](t, db, "select to_regnamespace('millrace') is null"))
}

func TestARoleThatMayNotMigrateIsSentToTheCommand(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.Database(t)
	stranger := testkit.Login(t, dsn, testkit.Role(t, dsn), testkit.RolePassword)
	err := openAndClose(t, stranger, true)
	require.ErrorIs(t, err, outbox.ErrNotMigrated)
	require.ErrorContains(t, err, `run "millrace migrate up"`)

	require.NoError(t, openAndClose(t, dsn, true))
	require.ErrorContains(t, openAndClose(t, stranger, true), `run "millrace migrate up"`, "it cannot tell what is pending")
	require.NoError(t, openAndClose(t, stranger, false))
	service := testkit.As(t, dsn, migrations.Writer, migrations.Consumer, migrations.Relay)
	require.NoError(t, openAndClose(t, service, true), "nothing is pending")

	require.NoError(t, migrations.Down(t.Context(), db, migrations.Config{}))
	err = openAndClose(t, service, true)
	require.ErrorIs(t, err, outbox.ErrNotMigrated)
	require.ErrorContains(t, err, `run "millrace migrate up"`)
	require.Equal(t, 1, pendingMigrations(t, db))
}

func TestARoleThatOwnsOnlyItsSchemaMigratesIt(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.Database(t)
	role := testkit.Role(t, dsn)
	testkit.Exec(t, db, "create schema shop_events authorization "+role)
	config := pipeline.Config{Broker: pipeline.Postgres, Schema: "shop_events", Migrate: true}
	p, err := pipeline.Open(t.Context(), testkit.Login(t, dsn, role, testkit.RolePassword), config, &testkit.Log{})
	require.NoError(t, err)
	require.NoError(t, p.Close())
	require.True(t, testkit.Scan[bool](t, db, "select to_regclass('shop_events.outbox') is not null and to_regnamespace('millrace') is null"))
}
