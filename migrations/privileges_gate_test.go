//go:build gate

package migrations_test

import (
	"database/sql"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/privilege"
	"github.com/millrace-go/millrace/internal/status/setup"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

// lacks names the privileges of these purposes that the role of db does not have.
func lacks(t *testing.T, db *sql.DB, purposes ...migrations.Purpose) (names []string) {
	t.Helper()
	for _, purpose := range purposes {
		gaps, err := setup.Lacking(t.Context(), db, "millrace", privilege.Of(purpose))
		require.NoError(t, err)
		names = append(names, gaps.Names()...)
	}
	return names
}

func TestPublicAndAnOwnerWithoutCreateGetThePrivilegesOnAddedObjects(t *testing.T) {
	t.Parallel()
	all := append(privilege.Purposes[migrations.Purpose](), migrations.Erasure, migrations.Peer)
	prepare := func(t *testing.T) *install {
		i := newInstall(t, "millrace")
		i.advance(i.as(i.owner), 0, lastGranted)
		i.exec(`alter schema SCHEMA owner to DEPLOY; revoke all on schema SCHEMA from OWNER; grant usage on schema SCHEMA to public;
			grant all on all tables in schema SCHEMA to public; grant all on all sequences in schema SCHEMA to public;
			grant all on all functions in schema SCHEMA to public`)
		return i
	}
	check := func(t *testing.T, i *install) {
		require.Empty(t, lacks(t, i.as(i.reader), all...))
		i.exec("revoke all on all tables in schema SCHEMA from public; revoke all on all functions in schema SCHEMA from public")
		require.Contains(t, i.ownedByOthers(), "outbox_kafka")
		require.Empty(t, lacks(t, i.as(i.owner), all...))
	}
	inBothWays(t, func(t *testing.T, run migrate) {
		i := prepare(t)
		i.upgrade(run, i.as(i.deploy), lastGranted)
		check(t, i)
	})
	t.Run("after an earlier release has migrated", func(t *testing.T) {
		t.Parallel()
		i := prepare(t)
		i.advance(i.as(i.deploy), lastGranted, 60)
		require.False(t, testkit.Scan[bool](t, i.as(i.owner), "select has_table_privilege('millrace.outbox_kafka', 'select')"))
		i.upgrade(byUp(t), i.as(i.deploy), 60)
		check(t, i)
	})
}

func TestPublicGetsOnlyThePrivilegesOfItsPurposes(t *testing.T) {
	t.Parallel()
	const added = `select concat_ws(' ', privilege_type, name) from (
		select relname::text, relacl from pg_class where relnamespace = 'millrace'::regnamespace
		union all select attname::text, attacl from pg_attribute where attrelid::regclass::text like 'millrace.%'
		union all select proname::text, proacl from pg_proc where proname in ('written_before', 'read_recent', 'reopen_handled')
		) o (name, acl), aclexplode(acl) where grantee = 0`
	i := newInstall(t, "millrace")
	i.advance(i.as(i.owner), 0, lastGranted)
	i.exec("grant execute on all functions in schema SCHEMA to public") // as after a dump without privileges
	i.upgrade(byUp(t), i.as(i.owner), lastGranted)
	require.Empty(t, testkit.Column[string](t, i.admin, added))

	i.exec("grant insert on SCHEMA.outbox to public")
	i.upgrade(byUp(t), i.as(i.owner), newest)
	require.ElementsMatch(t, []string{"INSERT outbox", "INSERT outbox_copy", "EXECUTE written_before"}, testkit.Column[string](t, i.admin, added))
}

func TestUpWithoutAMigrationLeavesARevokedRightAndWorksForALimitedRole(t *testing.T) {
	t.Parallel()
	i := newInstall(t, "millrace")
	i.upgrade(byUp(t), i.as(i.owner), 0)
	grants, err := migrations.Grants(migrations.Config{}, migrations.Roles{migrations.Relay: {i.reader}})
	require.NoError(t, err)
	i.exec(grants + "revoke all on SCHEMA.process_presence from READER")
	before := i.privileges()
	i.upgrade(byUp(t), i.as(i.owner), newest)
	require.Equal(t, before, i.privileges())

	i.exec("grant insert on SCHEMA.outbox to public")
	before = i.privileges()
	i.upgrade(byUp(t), i.as(i.reader), newest)
	require.Equal(t, before, i.privileges())

	i.exec("revoke usage on language plpgsql from public")
	i.upgrade(byUp(t), i.as(i.owner), newest)
}

func TestAMigrationNeedsNoGrantsOfItsOwn(t *testing.T) {
	t.Parallel()
	db, dsn := databaseAt(t, lastGranted)
	roles := grantAsBefore(t, db, dsn)
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{}))
	var names []string
	for _, role := range roles {
		names = append(names, role...)
	}
	from := " from " + strings.Join(names, ", ") + ";"
	testkit.Exec(t, db, "revoke all on millrace.outbox_kafka, millrace.inbox_stuck"+from+"revoke all on function millrace.read_recent"+from+
		"revoke all (claimed_by, handled_before) on millrace.inbox"+from)

	privileges, err := migrations.ExtendPrivileges(`create table {{schema}}.outbox_kafka ();
create table {{schema}}.inbox_stuck ();
create function {{schema}}.read_recent();
alter table {{schema}}.inbox
  add column claimed_by uuid, -- a comment; with a semicolon
  add column handled_before timestamptz;`)
	require.NoError(t, err)
	testkit.Exec(t, db, privileges)
	requireGranted(t, db, roles)
}
