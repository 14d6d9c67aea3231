//go:build full

package inbox_test

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestManyQueuedRowsAreSeveralStatements(t *testing.T) {
	forDrivers(t, func(t *testing.T, driver string) {
		r := newQueueRig(t, driver, inbox.BatchConfig{})
		long := strings.Repeat("x", 1<<20)
		for id, rows := range map[string]int{"": 40_000, long: 9} { // more rows than go into one, and more bytes
			outcome, err := r.store.Once(t.Context(), paid(fmt.Sprint("e-", rows)), inbox.Limits{HandlerTimeout: 5 * time.Minute}, func(ctx context.Context, _ *sql.Tx) error {
				for n := range rows {
					if err := event.QueueInsert(ctx, laterSQL, id, n); err != nil {
						return err
					}
				}
				return nil
			})
			require.NoError(t, err)
			require.Equal(t, inbox.Applied, outcome)
			require.Equal(t, rows, r.later())
			require.Greater(t, r.count("select count(distinct statement) from later"), 1)
			testkit.Exec(t, r.db, "truncate later")
		}
	})
}

func TestQueuedRowsOfAWideTableAreInserted(t *testing.T) {
	forDrivers(t, func(t *testing.T, name string) {
		r := newQueueRig(t, name, inbox.BatchConfig{})
		const width = 1100
		columns, args := make([]string, width), make([]any, width)
		for n := range width {
			columns[n], args[n] = fmt.Sprintf("c%d int", n), n
		}
		testkit.Exec(t, r.db, "create table wide ("+strings.Join(columns, ", ")+")")
		outcome, err := r.store.Once(t.Context(), paid("e-1"), inbox.Limits{}, func(ctx context.Context, _ *sql.Tx) error {
			for range 60 { // more parameters than a statement has
				if err := event.QueueInsert(ctx, "insert into wide values ("+parameters(width)+")", args...); err != nil {
					return err
				}
			}
			return nil
		})
		require.NoError(t, err)
		require.Equal(t, inbox.Applied, outcome)
		require.Equal(t, 60, r.count("select count(*) from wide where c1099 = 1099"))
	})
}
