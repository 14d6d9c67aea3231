//go:build gate

package inbox_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestTheErrorOfAQueuedInsertIsTheEvents(t *testing.T) {
	forDrivers(t, func(t *testing.T, driver string) {
		t.Parallel() // it waits until time is up
		r := newQueueRig(t, driver, inbox.BatchConfig{})
		testkit.Exec(t, r.db, `create table slow (n int); create function nap() returns trigger language plpgsql as 'begin perform pg_sleep(99); end';
			create trigger slow before insert on slow for each row execute function nap()`)
		once := func(before func(context.Context, *sql.Tx) error, query string) error {
			_, err := r.store.Once(t.Context(), paid("e-1"), inbox.Limits{HandlerTimeout: time.Second}, func(ctx context.Context, tx *sql.Tx) error {
				if err := event.QueueInsert(ctx, laterSQL, "a", 1); err != nil {
					return err
				}
				return firstOf([]error{event.QueueInsert(ctx, query, 1), before(ctx, tx)})
			})
			return err
		}
		nothing := func(context.Context, *sql.Tx) error { return nil }
		for query, want := range map[string]string{"insert into nowhere (n) values ($1)": "nowhere", "insert into slow (n) values ($1)": "out of time"} {
			err := once(nothing, query)
			require.ErrorContains(t, err, want)
			require.False(t, inbox.IsInfrastructure(err), "%v", err)
		}
		err := once(func(ctx context.Context, tx *sql.Tx) error { _, _ = tx.ExecContext(ctx, "select 1/0"); return nil }, "insert into later (n) values ($1)")
		require.ErrorContains(t, err, "ignored an error")
		require.Zero(t, r.rows()+r.later())
		require.NoError(t, once(nothing, "insert into later (n) values ($1)"))
		require.Equal(t, 2, r.later())
	})
}
