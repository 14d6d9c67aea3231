//go:build gate

package alone_test

import (
	"context"
	"database/sql"
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

// deposit is the N-th of its account.
type deposit struct{ Account, N int }

var (
	deposited  = handlers.Event[deposit]{Topic: "deposits", Type: "deposited", Aggregate: "account", AggregateID: func(d deposit) string { return fmt.Sprint(d.Account) }}
	onPostgres = pipeline.Config{Broker: pipeline.Postgres}
)

const setup = "create table entry (seq int generated always as identity, consumer text, account int, n int); grant all on entry to public"

func newDatabase(t *testing.T) (*sql.DB, string) {
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, setup)
	return db, dsn
}

func open(t *testing.T, dsn string, config pipeline.Config) *pipeline.Pipeline {
	p, err := pipeline.Open(t.Context(), dsn, config, watermill.NopLogger{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, p.Close()) })
	return p
}

func book(consumer string) func(context.Context, *sql.Tx, deposit) error {
	return func(ctx context.Context, tx *sql.Tx, d deposit) error {
		_, err := tx.ExecContext(ctx, "insert into entry (consumer, account, n) values ($1, $2, $3)", consumer, d.Account, d.N)
		return err
	}
}

// write writes the deposits from first to last for each of some accounts.
func write(t *testing.T, p *pipeline.Pipeline, accounts, first, last int) {
	require.NoError(t, p.JoinTx(t.Context(), func(ctx context.Context, _ *sql.Tx) error {
		for n := first; n <= last; n++ {
			for account := range accounts {
				require.NoError(t, deposited.Publish(ctx, p.Outbox(), deposit{account, n}))
			}
		}
		return nil
	}))
}

func await(t *testing.T, db *sql.DB, condition string, args ...any) {
	t.Helper()
	testkit.AwaitQuery(t, db, true, 3*time.Minute, 50*time.Millisecond, "select "+condition, args...)
}

// requireOnceAndInOrder waits for the entries, and for the cursors to reach the log's end.
func requireOnceAndInOrder(t *testing.T, db *sql.DB, entries int) {
	t.Helper()
	await(t, db, "count(*) >= $1 and (select sum(lag) = 0 from millrace.inbox_lag) from entry", entries)
	require.Empty(testkit.Promise(t), testkit.Column[string](t, db, `select e::text
		from (select *, row_number() over (partition by consumer, account order by seq) from entry) e where n <> row_number limit 10`))
	require.Equal(testkit.Promise(t), entries, testkit.Scan[int](t, db, "select count(*) from entry"))
}
