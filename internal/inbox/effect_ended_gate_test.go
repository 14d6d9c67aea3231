//go:build gate

package inbox_test

import (
	"context"
	"database/sql"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// The first effect commits and fails. A lock then delays the answer to whether it has committed.
func TestASlowDatabaseHidesNoCommitOfAnEffect(t *testing.T) {
	for _, size := range []int{1, 3} {
		r := newBatchRig(t, "postgres", inbox.BatchConfig{Size: size})
		var locker sync.WaitGroup
		results := r.together(some(size), func(ctx context.Context, tx *sql.Tx, place int) error {
			if place > 1 {
				return nil
			}
			require.NoError(t, statement("commit and chain")(ctx, tx))
			lock, err := r.db.Begin()
			require.NoError(t, err)
			require.NoError(t, statement("lock table millrace.inbox")(ctx, lock))
			locker.Go(func() {
				assert.NoError(t, statement("select pg_sleep(1.5)")(t.Context(), lock))
				assert.NoError(t, lock.Rollback())
			})
			return statement("select 1/0")(ctx, tx)
		})
		locker.Wait()
		named := 0
		for id := range results {
			assert.Equal(testkit.Promise(t), 1, r.count("select count(*) from effect where event_id = $1", id), "%s of %d", id, size)
			if r.named(id) {
				named++
			}
		}
		assert.Equal(t, 1, named, "of %d", size)
	}
}
