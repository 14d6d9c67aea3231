//go:build full

package migrations_test

import (
	"bytes"
	"fmt"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

// A dump has the column shard only if it is not generated.
func TestADumpKeepsTheOutboxAndItsRules(t *testing.T) {
	t.Parallel()
	for _, shards := range []int{1, testkit.ManyShards} {
		t.Run(fmt.Sprint(shards), func(t *testing.T) {
			t.Parallel()
			db, dsn := testkit.Database(t)
			require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{Shards: shards}))
			testkit.Exec(t, db, "insert into millrace.outbox (event_id, topic) values ('kept', 'orders')")
			script, err := exec.Command(testkit.PostgresClient(t, "pg_dump"), dsn).Output()
			require.NoError(t, err)

			restored, dsn := testkit.Database(t)
			load := exec.Command(testkit.PostgresClient(t, "psql"), "--no-psqlrc", "--quiet", "--set=ON_ERROR_STOP=1", dsn)
			load.Stdin = bytes.NewReader(bytes.Replace(script, []byte("SET transaction_timeout = 0;"), nil, 1)) // unknown before PostgreSQL 17
			out, err := load.CombinedOutput()
			require.NoError(t, err, "%s", out)

			const row = "select o::text from millrace.outbox o"
			require.Equal(t, testkit.Scan[string](t, db, row), testkit.Scan[string](t, restored, row))
			requireOutboxRules(t, restored, shards)
			downTo(t, restored, beforeCheckEvent)
			requireOutboxRules(t, restored, shards)
		})
	}
}
