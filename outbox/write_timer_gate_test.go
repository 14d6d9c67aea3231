//go:build gate

package outbox_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
)

func (d timed) cancel(ctx context.Context, key string) bool {
	d.t.Helper()
	inTime, err := d.out.Cancel(ctx, "orders", "timeout", key)
	require.NoError(d.t, err)
	return inTime
}

func TestTimersAreSetReplacedMovedAndCancelledByKey(t *testing.T) {
	t.Parallel()
	for _, driver := range []string{"postgres", "pgx"} {
		t.Run(driver, func(t *testing.T) {
			t.Parallel()
			d := newTimed(t, driver)
			d.set("second", "1", -time.Minute)
			d.set("first", "1", time.Hour)
			d.set("cancelled", "1", -time.Hour)
			d.set("replaced", "1", -time.Hour)
			d.set("replaced", "1", time.Hour)

			ctx, tx := d.begin(sql.LevelDefault)
			require.True(t, d.cancel(ctx, "second"))
			require.NoError(t, tx.Rollback())

			ctx, tx = d.begin(sql.LevelDefault)
			_, err := outbox.NextVersion(ctx, tx, "order", "1")
			require.NoError(t, err)
			require.True(t, d.cancel(ctx, "cancelled"), "its time has passed, but it has not fired")
			require.False(t, d.cancel(ctx, "cancelled"))
			moved, err := d.out.Move(ctx, "orders", "timeout", "first", time.Now().Add(-2*time.Minute))
			require.NoError(t, err)
			require.True(t, moved)
			require.NoError(t, tx.Commit())

			require.Equal(t, 2, d.runOnce())
			require.Equal(t, "first:2 second:3", d.written())

			ctx, _ = d.begin(sql.LevelDefault)
			require.False(t, d.cancel(ctx, "first"))
			moved, err = d.out.Move(ctx, "orders", "timeout", "second", time.Now())
			require.NoError(t, err)
			require.False(t, moved)
			require.True(t, d.cancel(ctx, "replaced"))
		})
	}
}

func TestATransactionThatHoldsTheAggregateCancelsInTimeAndDelaysNoOtherTimer(t *testing.T) {
	t.Parallel()
	for _, level := range []sql.IsolationLevel{sql.LevelReadCommitted, sql.LevelSerializable} {
		t.Run(level.String(), func(t *testing.T) {
			t.Parallel()
			d := newTimed(t, "pgx")
			testkit.Exec(t, d.owner, "insert into millrace.aggregate_version values ('order', 'old', 4)")
			d.set("of-old", "old", -3*time.Hour)
			d.set("of-new", "new", -3*time.Hour)
			d.set("locked", "queue", -3*time.Hour)
			d.set("behind", "queue", -2*time.Hour)
			d.set("free", "free", -time.Hour)
			ctx, tx := d.begin(level)
			for _, order := range []string{"old", "new"} {
				_, err := outbox.NextVersion(ctx, tx, "order", order)
				require.NoError(t, err)
			}
			_, err := d.out.Move(ctx, "orders", "timeout", "locked", time.Now().Add(-3*time.Hour))
			require.NoError(t, err)

			d.runOnce()
			require.Equal(t, "free:1", d.written())
			require.True(t, d.cancel(ctx, "of-old"))
			require.True(t, d.cancel(ctx, "of-new"))
			require.NoError(t, tx.Commit())
			d.runOnce()
			require.Equal(t, "free:1 locked:1 behind:2", d.written())
		})
	}
}

func TestARefusedTimerStopsNoOtherAndFiresOnceItCan(t *testing.T) {
	t.Parallel()
	d := newTimed(t, "postgres")
	testkit.Exec(t, d.owner, "alter table millrace.outbox add constraint picky check (event_id <> 'bad')")
	d.set("bad", "1", -2*time.Hour)
	d.set("good", "1", -time.Hour)
	d.startRelay()
	d.await("good:1")
	require.Contains(t, testkit.Scan[string](t, d.owner, "select last_error from millrace.outbox_timer"), "picky")
	testkit.Exec(t, d.owner, "alter table millrace.outbox drop constraint picky")
	d.await("good:1 bad:2")
}
