package inbox_test

import (
	"context"
	"database/sql"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestALostRaceIsRunAgainAlone(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		for _, state := range []string{"40P01", "40001", "55P03"} {
			r := newBatchRig(t, driver, inbox.BatchConfig{Size: 4})
			var lost atomic.Int32
			results := r.together(some(4), func(ctx context.Context, tx *sql.Tx, place int) error {
				if place != 2 || lost.Add(1) > 1 {
					return nil
				}
				_, err := tx.ExecContext(ctx, "do $$ begin raise exception using errcode = '"+state+"'; end $$")
				return err
			})
			for _, done := range results {
				require.Equal(t, result{outcome: inbox.Applied}, done, state)
			}
			require.Equal(testkit.Promise(t), 4, r.effects())
			require.Equal(t, 4, r.rows())
			require.Equal(t, 2, r.transactions())
			require.EqualValues(t, 1, r.fallbacks.Load())
		}
	})
}

func TestARefusedCommitIsTheFailureOfTheOneThatCausedIt(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		r := newBatchRig(t, driver, inbox.BatchConfig{Size: 4})
		testkit.Exec(t, r.db, "create table unique_later (id int unique deferrable initially deferred); insert into unique_later values (1)")
		events := some(4)
		var ended []<-chan result
		for i, e := range events {
			ended = append(ended, r.once(t.Context(), e, func(ctx context.Context, tx *sql.Tx) error {
				if i != 2 {
					return nil
				}
				_, err := tx.ExecContext(ctx, "insert into unique_later values (1)")
				return err
			}))
		}
		for i, ch := range ended {
			done := r.await(ch)
			if i != 2 {
				require.Equal(t, result{outcome: inbox.Applied}, done)
				continue
			}
			require.Error(t, done.err)
			require.False(t, inbox.IsInfrastructure(done.err))
		}
		require.Equal(testkit.Promise(t), 3, r.effects())
		require.Equal(t, 3, r.rows())
	})
}
