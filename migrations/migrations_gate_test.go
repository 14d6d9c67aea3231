//go:build gate

package migrations_test

import (
	"context"
	"database/sql"
	"slices"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestUpByEightReplicasAtOnceSucceedsForEach(t *testing.T) {
	for range 20 {
		_, dsn := testkit.Database(t)
		const replicas = 8
		start := make(chan struct{})
		errs := make([]error, replicas)
		var wg sync.WaitGroup
		for i := range replicas {
			driver := []string{"postgres", "pgx"}[i%2]
			db, err := sql.Open(driver, dsn)
			require.NoError(t, err)
			wg.Go(func() {
				defer db.Close()
				<-start
				errs[i] = migrations.Up(context.Background(), db, migrations.Config{})
			})
		}
		close(start)
		wg.Wait()
		for _, err := range errs {
			require.NoError(t, err)
		}
		db := testkit.Open(t, "postgres", dsn)
		require.Equal(t, newest+1, testkit.Scan[int](t, db, "select count(*) from millrace.schema_version"), "0 and one row for each migration")
		require.Equal(t, 64, testkit.Scan[int](t, db, "select count(*) from millrace.outbox_shard"))
		require.NoError(t, db.Close())
	}
}

// Every role tries every statement on every table, column, sequence and function. Exactly the statements that rights does
// not list fail with SQLSTATE 42501.
func TestEveryStatementThatARoleDoesNotNeedIsRefused(t *testing.T) {
	db, dsn := testkit.MigratedDatabase(t)
	objects := catalog(t, db)
	for _, purpose := range append(slices.Clone(migrations.Purposes), migrations.Erasure, migrations.Peer) {
		t.Run(string(purpose), func(t *testing.T) {
			role := login(t, db, testkit.As(t, dsn, purpose))
			refused := 0
			for _, a := range attempts(t, objects, migrations.Rights(purpose)) {
				_, err := role.Exec(a.statement)
				state := sqlState(err)
				switch {
				case a.allowed:
					require.NotEqual(t, insufficientPrivilege, state, "%s needs: %s: %v", purpose, a.statement, err)
				case slices.Contains(a.states, state):
				default:
					require.Equal(t, insufficientPrivilege, state, "%s may not: %s: %v", purpose, a.statement, err)
					refused++
				}
			}
			require.Greater(t, refused, 500)
		})
	}
}
