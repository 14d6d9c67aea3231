//go:build full

package testkit_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestAKilledServerComesBackUnderItsAddressWithItsData(t *testing.T) {
	server := testkit.StartPostgres(t, "max_connections=33")
	db := testkit.Open(t, "postgres", server.DSN())
	testkit.Exec(t, db, "create table t as select 7 as id")

	testkit.Kill(t, server.PID())
	again := testkit.RestartPostgres(t, server)

	require.Equal(t, server.DSN(), again.DSN())
	var id int
	var connections string
	require.NoError(t, testkit.Open(t, "postgres", again.DSN()).QueryRow("select id, current_setting('max_connections') from t").Scan(&id, &connections))
	require.Equal(t, 7, id)
	require.Equal(t, "33", connections)
}
