//go:build gate

package migrations_test

import (
	"database/sql"
	"fmt"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

// install is a database whose tables belong to an ordinary role. The role deploy is a member of that role.
type install struct {
	t                     *testing.T
	admin                 *sql.DB
	dsn, schema           string
	owner, deploy, reader string
}

// newInstall has no tables yet. An administrator has given the schema to the owner, which has no privilege on the database.
func newInstall(t *testing.T, schema string) *install {
	t.Helper()
	admin, dsn := testkit.Database(t)
	i := &install{t: t, admin: admin, dsn: dsn, schema: schema, owner: testkit.Role(t, dsn), deploy: testkit.Role(t, dsn), reader: testkit.Role(t, dsn)}
	i.exec("create schema if not exists SCHEMA; alter schema SCHEMA owner to OWNER; grant OWNER to DEPLOY")
	return i
}

// exec runs statements as the superuser.
func (i *install) exec(statements string) {
	i.t.Helper()
	testkit.Exec(i.t, i.admin, strings.NewReplacer("SCHEMA", i.schema, "OWNER", i.owner, "DEPLOY", i.deploy, "READER", i.reader).Replace(statements))
}

// as returns a pool with one connection.
func (i *install) as(role string) *sql.DB {
	db := testkit.Open(i.t, "pgx", testkit.Login(i.t, i.dsn, role, testkit.RolePassword))
	db.SetMaxOpenConns(1)
	return db
}

// advance applies the migrations between two versions as they are written, so the added objects belong to the role of db.
func (i *install) advance(db *sql.DB, from, to int) {
	i.t.Helper()
	script, err := migrations.SQL(migrations.Config{Schema: i.schema, Shards: 1})
	require.NoError(i.t, err)
	end := func(version int) int {
		last := fmt.Sprintf("is_applied) values (%d, true);", version)
		return strings.Index(script, last) + len(last)
	}
	script = script[:end(to)]
	if from > 0 {
		script = script[end(from):]
	}
	testkit.Exec(i.t, db, script)
}

// ownedByOthers lists the schema's tables, views, sequences and functions that the owner does not own.
func (i *install) ownedByOthers() []string {
	return testkit.Column[string](i.t, i.admin, `select name from (
		select relname::text, relowner, relnamespace from pg_class where relkind <> 'i' union all select proname::text, proowner, pronamespace from pg_proc
		) o (name, owner, home) where home = $1::text::regnamespace and owner <> $2::text::regrole order by name`, i.schema, i.owner)
}

// privileges lists every privilege on the schema's objects, without the roles' random names.
func (i *install) privileges() []string {
	return testkit.Column[string](i.t, i.admin, `select replace(replace(name || ' ' || item, $1, 'owner'), $2, 'reader') from (
		select relname::text, relacl, relnamespace from pg_class union all select proname::text, proacl, pronamespace from pg_proc
		) o (name, acl, home), unnest(acl) item where home = $3::text::regnamespace order by 1`, i.owner, i.reader, i.schema)
}

// migrate takes the tables from a version to the newest. It returns the errors that Up has logged.
type migrate func(db *sql.DB, schema string, from int) (logged string, err error)

func byUp(t *testing.T) migrate {
	return func(db *sql.DB, schema string, _ int) (string, error) {
		logger := watermill.NewCaptureLogger()
		err := migrations.Up(t.Context(), db, migrations.Config{Schema: schema, Logger: logger})
		var logged strings.Builder
		for _, line := range logger.Captured()[watermill.ErrorLogLevel] {
			logged.WriteString(line.Err.Error())
		}
		return logged.String(), err
	}
}

func byScript(t *testing.T) migrate {
	return func(db *sql.DB, schema string, from int) (string, error) {
		script, err := migrations.SQLFrom(migrations.Config{Schema: schema}, from)
		require.NoError(t, err)
		_, err = db.ExecContext(t.Context(), script)
		return "", err
	}
}

func inBothWays(t *testing.T, test func(t *testing.T, run migrate)) {
	t.Helper()
	for name, way := range map[string]func(*testing.T) migrate{"up": byUp, "script": byScript} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, way(t))
		})
	}
}

// upgrade requires that the migration succeeds, and returns the errors that it has logged.
func (i *install) upgrade(run migrate, db *sql.DB, from int) string {
	i.t.Helper()
	logged, err := run(db, i.schema, from)
	require.NoError(i.t, err)
	require.Equal(i.t, newest, testkit.Scan[int](i.t, i.admin, "select max(version_id) from "+i.schema+".schema_version"))
	return logged
}

func TestAnUpgradeByAnotherRoleEndsLikeTheOwners(t *testing.T) {
	t.Parallel()
	inBothWays(t, func(t *testing.T, run migrate) {
		var want []string
		for _, by := range []string{"owner", "superuser", "member"} {
			i := newInstall(t, "millrace")
			i.exec(`alter default privileges for role OWNER grant select on tables to READER;
				alter default privileges for role OWNER in schema SCHEMA grant select on sequences to READER with grant option;
				alter default privileges for role OWNER grant execute on functions to READER`)
			i.advance(i.as(i.owner), 0, released)
			db := map[string]*sql.DB{"owner": i.as(i.owner), "superuser": i.admin, "member": i.as(i.deploy)}[by]
			role := testkit.Scan[string](t, db, "select current_user")

			require.Empty(t, i.upgrade(run, db, released))
			require.Empty(t, i.ownedByOthers(), by)
			require.Equal(t, role, testkit.Scan[string](t, db, "select current_user"), "the connection keeps its role")
			if by == "owner" {
				want = i.privileges()
			}
			require.Equal(t, want, i.privileges(), by)
		}
	})
}

func TestTheOwnerCanRedoWhatASuperuserHasUndone(t *testing.T) {
	t.Parallel()
	i := newInstall(t, "millrace")
	i.advance(i.as(i.owner), 0, 28)
	require.NoError(t, migrations.Down(t.Context(), i.admin, migrations.Config{})) // it keeps two tables
	require.Empty(t, i.ownedByOthers())
	i.upgrade(byUp(t), i.as(i.owner), 27)
}

func TestAnUpgradeInPublicLeavesTheTeamsObjectsAndBothRolesDefaults(t *testing.T) {
	t.Parallel()
	inBothWays(t, func(t *testing.T, run migrate) {
		i := newInstall(t, "public")
		i.exec(`create table invoice (cents int); create function broker(int) returns int language sql as 'select 1'`)
		i.upgrade(run, i.as(i.owner), 0)
		for range newest - 47 {
			require.NoError(t, migrations.Down(t.Context(), i.as(i.owner), migrations.Config{Schema: "public"}))
		}
		i.exec("alter default privileges grant select on tables to READER")
		require.Empty(t, i.upgrade(run, i.admin, 47))
		require.Equal(t, []string{"broker", "invoice"}, i.ownedByOthers())
		testkit.Exec(t, i.as(i.reader), "table inbox_stuck")
	})
}

func TestMixedOwnersUpgradeAndFunctionsKeepThePrivilegesTheyNeed(t *testing.T) {
	t.Parallel()
	inBothWays(t, func(t *testing.T, run migrate) {
		i := newInstall(t, "millrace")
		i.advance(i.as(i.owner), 0, 33)
		i.advance(i.admin, 33, 37)
		i.upgrade(run, i.admin, 37)
		require.Contains(t, i.ownedByOthers(), "inbox_cursor")
		require.NotContains(t, i.ownedByOthers(), "inbox_stuck")
		testkit.Exec(t, i.admin, "select millrace.read_until('billing', 'orders')") // it reads inbox_cursor with its owner's privileges
	})
}

func TestAnUpgradeSucceedsWhereTheOwnerCouldNotDoIt(t *testing.T) {
	t.Parallel()
	const takeSchema = "alter schema SCHEMA owner to DEPLOY; revoke all on schema SCHEMA from OWNER; grant usage on schema SCHEMA to OWNER"
	inBothWays(t, func(t *testing.T, run migrate) {
		i := newInstall(t, "millrace")
		i.advance(i.as(i.owner), 0, 49)
		i.exec(takeSchema + "; revoke usage on language plpgsql from public")
		i.upgrade(run, i.admin, 49)
		require.Empty(t, i.ownedByOthers())

		// After each of these statements, PostgreSQL does not let the member give an object to the owner.
		obstacles := []string{takeSchema}
		if testkit.Scan[int](t, i.admin, "select current_setting('server_version_num')::int") >= 160000 {
			obstacles = append(obstacles, "grant OWNER to DEPLOY with set false")
		}
		for _, obstacle := range obstacles {
			i = newInstall(t, "millrace")
			i.advance(i.as(i.owner), 0, 49)
			i.exec(obstacle)
			logged := i.upgrade(run, i.as(i.deploy), 49)
			require.Contains(t, i.ownedByOthers(), "inbox_stuck")
			if strings.HasSuffix(t.Name(), "/up") {
				require.Contains(t, logged, i.deploy+" owns inbox_stuck")
				require.Empty(t, i.upgrade(run, i.as(i.deploy), newest), "a start without a migration is silent")
			}
		}
	})
}

func TestARoleThatIsNoMemberOfTheOwnerCannotChangeTheOutbox(t *testing.T) {
	t.Parallel()
	inBothWays(t, func(t *testing.T, run migrate) {
		i := newInstall(t, "millrace")
		i.exec("revoke OWNER from DEPLOY; grant all on schema SCHEMA to DEPLOY")
		i.advance(i.as(i.deploy), 0, 49)
		i.exec("alter table SCHEMA.outbox owner to OWNER")
		_, err := run(i.as(i.deploy), i.schema, 49)
		require.ErrorContains(t, err, "must be owner of table outbox")
		testkit.Exec(t, i.admin, "insert into millrace.outbox (event_id, topic) values ('e', 'orders')")
	})
}
