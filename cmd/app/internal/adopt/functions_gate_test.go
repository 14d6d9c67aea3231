//go:build gate

package adopt_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestTheOwnerCanGrantAfterAnImportByASuperuser(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.Database(t)
	name := testkit.Role(t, dsn)
	testkit.Exec(t, db, "create schema millrace authorization "+name)
	owner := testkit.Open(t, "postgres", testkit.Login(t, dsn, name, testkit.RolePassword))
	require.NoError(t, migrations.Up(t.Context(), owner, migrations.Config{Shards: testkit.ManyShards}))
	s := newShopOn(t, offsetV4, db, dsn)
	s.write(entry("a"))
	s.run(0, s.importing()...)
	s.write(entry("b"))
	require.Equal(t, "a b", s.outbox())

	grants, err := migrations.Grants(migrations.Config{}, migrations.Roles{migrations.Writer: {testkit.Role(t, dsn)}})
	require.NoError(t, err)
	testkit.Exec(t, owner, grants)
}
