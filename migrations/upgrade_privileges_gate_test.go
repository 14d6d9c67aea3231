//go:build gate

package migrations_test

import (
	"database/sql"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/privilege"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

// lastGranted is the last version whose upgrade needed grants. testdata/grants_42.sql has those grants.
const lastGranted = 42

// If this fails after you have added a privilege on an existing table or column, let a migration give it to the roles with its purpose's mark.
func TestAnUpgradeNeedsNoGrants(t *testing.T) {
	t.Parallel()
	db, dsn := databaseAt(t, lastGranted)
	roles := grantAsBefore(t, db, dsn)
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{}))
	requireGranted(t, db, roles)

	downTo(t, db, lastGranted)
	testkit.Exec(t, db, scriptFrom(t, lastGranted))
	requireGranted(t, db, roles)
}

// grantAsBefore makes a role for each purpose, with the privileges that it had at version lastGranted.
func grantAsBefore(t *testing.T, db *sql.DB, dsn string) migrations.Roles {
	t.Helper()
	roles, grants := migrations.Roles{}, readText(t, "testdata/grants_42.sql")
	for _, purpose := range append([]migrations.Purpose{migrations.Erasure, migrations.Peer}, privilege.Purposes[migrations.Purpose]()...) {
		roles[purpose] = []string{testkit.Role(t, dsn)}
		grants = strings.ReplaceAll(grants, ":"+string(purpose), roles[purpose][0])
	}
	testkit.Exec(t, db, grants)
	return roles
}

// requireGranted requires that today's grants would neither add nor remove a privilege. An upgrade leaves the privileges to write
// publish_run and publish_number, which nothing uses.
func requireGranted(t *testing.T, db *sql.DB, roles migrations.Roles) {
	t.Helper()
	const held = `select concat_ws(' ', privilege_type, object, is_grantable) from (
		select relname::text, relacl from pg_class where relnamespace = 'millrace'::regnamespace
		union all select concat(attrelid::regclass, '.', attname), attacl from pg_attribute where not attisdropped
		union all select proname::text, proacl from pg_proc where pronamespace = 'millrace'::regnamespace
		) o (object, acl), aclexplode(acl) where grantee = $1::text::regrole and (object !~ 'publish_(run|number)' or privilege_type = 'SELECT')`
	before := map[migrations.Purpose][]string{}
	for purpose, names := range roles {
		before[purpose] = testkit.Column[string](t, db, held, names[0])
	}
	grants, err := migrations.Grants(migrations.Config{}, roles)
	require.NoError(t, err)
	testkit.Exec(t, db, grants)
	for purpose, names := range roles {
		require.ElementsMatch(t, testkit.Column[string](t, db, held, names[0]), before[purpose], purpose)
	}
}
