//go:build gate

package migrations_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestASchemaFromTheAdministratorSuffices(t *testing.T) {
	t.Parallel()
	inBothWays(t, func(t *testing.T, run migrate) {
		i := newInstall(t, "millrace")
		i.upgrade(run, i.as(i.owner), 0)
	})
	i := newInstall(t, "millrace")
	i.advance(i.as(i.owner), 0, newest) // the script without --from
}

func TestACollisionIsNamedBeforeAnythingIsCreated(t *testing.T) {
	t.Parallel()
	whole, err := migrations.SQL(migrations.Config{Schema: "shop"})
	require.NoError(t, err)
	const function = " returns int language sql as 'select 1'"
	inBothWays(t, func(t *testing.T, run migrate) {
		db, _ := testkit.Database(t)
		for _, c := range []struct{ theirs, named string }{
			{"create table shop.audit (); create view shop.replay as select 1", `table "audit", view "replay"`},
			{"create type shop.incarnation as enum ()", `type "incarnation"`},
			{"create table shop.mail (n int); create index inbox_due_idx on shop.mail (n)", `index "inbox_due_idx"`},
			{"create function shop.broker()" + function, `function "broker"`},
			{"create function shop.publish(int)" + function, `function "publish"`},
			{"create table shop.audit (id serial); alter table shop.audit rename to ours", `sequence "audit_id_seq"`},
			{"create table shop.outbox (id int primary key); alter table shop.outbox rename to ours", `table constraint "outbox_pkey"`},
			{"create table shop.inbox (state int check (state > 0)); alter table shop.inbox rename to ours", `table constraint "inbox_state_check"`},
			{"create table shop.schema_version (installed_rank int)", `table "schema_version"`},
			{"create table shop.schema_version as select 900 as version_id", `table "schema_version"`},
		} {
			testkit.Exec(t, db, "drop schema if exists shop cascade; create schema shop; "+c.theirs)
			const relations = "select count(*) from pg_class where relnamespace = 'shop'::regnamespace"
			before := testkit.Scan[int](t, db, relations)
			_, err := run(db, "shop", 0)
			require.ErrorContains(t, err, "already has "+c.named)
			require.ErrorContains(t, err, "a schema of its own")
			require.Equal(t, before, testkit.Scan[int](t, db, relations))
			_, err = db.ExecContext(t.Context(), whole)
			require.ErrorContains(t, err, "already has "+c.named)
		}
		require.ErrorContains(t, migrations.Down(t.Context(), db, migrations.Config{Schema: "shop"}), "not Millrace's")
	})
}

func TestACollisionStopsAnUpgradeBeforeItsFirstMigration(t *testing.T) {
	t.Parallel()
	inBothWays(t, func(t *testing.T, run migrate) {
		db, _ := databaseAt(t, 47)
		testkit.Exec(t, db, "create table millrace.outbox_copy ()")
		_, err := run(db, "millrace", 47)
		require.ErrorContains(t, err, `already has table "outbox_copy", and`)
		require.Equal(t, 47, testkit.Scan[int](t, db, newestVersion))
	})
}

func TestGrantsLeaveTheRightToCreateTablesOnlyInASharedSchema(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		schema, theirs string
		keeps          bool
	}{{"public", "", true}, {"shop", "create table shop.invoice ()", true}, {"millrace", "", false}} {
		i := newInstall(t, c.schema)
		i.advance(i.as(i.owner), 0, newest)
		i.exec("revoke create on schema SCHEMA from public; grant create on schema SCHEMA to READER;" + c.theirs)
		odd := i.deploy + "$$'"
		i.exec(`create role "` + odd + `"`)
		t.Cleanup(func() { i.exec(`drop owned by "` + odd + `"; drop role "` + odd + `"`) })
		grants, err := migrations.Grants(migrations.Config{Schema: c.schema}, migrations.Roles{migrations.Writer: {i.reader, odd}})
		require.NoError(t, err)
		testkit.Exec(t, i.as(i.owner), grants)
		require.Equal(t, c.keeps, testkit.Scan[bool](t, i.admin, "select has_schema_privilege($1, $2, 'create')", i.reader, c.schema), c.schema)
	}
}

func TestAConstraintThatMillraceNamesItselfIsNoCollision(t *testing.T) {
	t.Parallel()
	db, _ := testkit.Database(t)
	testkit.Exec(t, db, "create schema shop; create table shop.ours (n int constraint outbox_valid check (n > 0))")
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{Schema: "shop"}))
}
