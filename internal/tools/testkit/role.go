package testkit

import (
	"net/url"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/migrations"
)

// RolePassword is the password of every role that Role makes.
const RolePassword = "role-example-password"

// Role creates a role that may only log in. When the test ends, the role and its grants in the database of dsn are
// dropped.
func Role(t testing.TB, dsn string) string {
	t.Helper()
	name := "role_" + strings.ReplaceAll(uuid.NewString(), "-", "_")
	require.NoError(t, execute(dsn, "create role "+name+" login password '"+RolePassword+"'"))
	t.Cleanup(func() { require.NoError(t, execute(dsn, "drop owned by "+name+" cascade; drop role "+name)) })
	return name
}

// As creates a role with only the privileges that the purposes need, and returns a DSN for that role.
func As(t testing.TB, dsn string, purposes ...migrations.Purpose) string {
	t.Helper()
	name := Role(t, dsn)
	roles := migrations.Roles{}
	for _, purpose := range purposes {
		roles[purpose] = []string{name}
	}
	grants, err := migrations.Grants(migrations.Config{}, roles)
	require.NoError(t, err)
	require.NoError(t, execute(dsn, grants))
	return Login(t, dsn, name, RolePassword)
}

// Login is the address with another user.
func Login(t testing.TB, dsn, user, password string) string {
	t.Helper()
	parsed, err := url.Parse(dsn)
	require.NoError(t, err)
	parsed.User = url.UserPassword(user, password)
	return parsed.String()
}
