//go:build gate

package inbox_test

import (
	"context"
	"database/sql"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// The application locks row 1 and then row 2. The batch's first effect has row 2, and its second asks for row 1. The application has
// waited longer, so it would be the first to look for the deadlock.
func TestABatchGivesWayBeforeTheApplicationBecomesTheVictim(t *testing.T) {
	forDrivers(t, func(t *testing.T, driver string) {
		r := newBatchRig(t, driver, inbox.BatchConfig{Size: 2})
		testkit.Exec(t, r.db, "create table stock as select generate_series(1, 2) as id")
		shop, err := r.db.Begin()
		require.NoError(t, err)
		testkit.Exec(t, shop, "select from stock where id = 1 for update")
		var moving errgroup.Group
		move := sync.OnceFunc(func() {
			moving.Go(func() error {
				defer shop.Rollback() //nolint:errcheck // it has only locks
				_, err := shop.Exec("select from stock where id = 2 for update")
				return err
			})
			testkit.AwaitLocks(t, r.db, 1)
		})
		for _, done := range r.together(some(2), func(ctx context.Context, tx *sql.Tx, place int) error {
			_, err := tx.ExecContext(ctx, "select from stock where id = $1 for update", 3-place)
			move()
			return err
		}) {
			require.NoError(t, done.err)
		}
		require.NoError(t, moving.Wait())
	})
}

func TestABatchShrinksAfterALostRaceAndGrowsAgain(t *testing.T) {
	r := newBatchRig(t, "pgx", inbox.BatchConfig{Size: 4})
	round := func(events int, f func(context.Context, *sql.Tx, int) error) (transactions int) {
		testkit.Exec(t, r.db, "delete from effect; delete from millrace.inbox")
		r.together(some(events), f)
		return r.transactions()
	}
	round(4, func(ctx context.Context, tx *sql.Tx, place int) error {
		if place != 4 {
			return nil
		}
		return statement("do $$ begin raise exception using errcode = '55P03'; end $$")(ctx, tx)
	})
	for _, size := range []int{2, 3} {
		for range 8 {
			require.Equal(t, 2, round(2*size, nil))
		}
	}
	require.Equal(t, 1, round(4, nil))
}
