package migrations_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/migrations"
)

func scriptFrom(t *testing.T, version int) string {
	t.Helper()
	script, err := migrations.SQLFrom(migrations.Config{}, version)
	require.NoError(t, err)
	return script
}
