//go:build gate

package alone_test

import (
	"context"
	"database/sql"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestOtherKeysContinueWhileAStoppingReplicaFinishesASlowHandler(t *testing.T) {
	t.Parallel()
	db, dsn := newDatabase(t)
	entered, leave := make(chan struct{}), make(chan struct{})
	finish := sync.OnceFunc(func() { close(leave) })
	defer finish()
	old := open(t, dsn+"&pool_max_conns=8", onPostgres)
	require.NoError(t, old.Consume("single", handlers.ConsumerConfig{}, deposited.On(func(ctx context.Context, tx *sql.Tx, d deposit) error {
		if d == (deposit{Account: 0, N: 1}) {
			close(entered)
			<-leave
		}
		return book("single")(ctx, tx, d)
	})))
	testkit.Run(t, old)
	write(t, old, 3, 1, 2)
	testkit.Await(t, entered, time.Minute, "the handler does not begin")

	next := open(t, dsn+"&pool_max_conns=8", onPostgres)
	require.NoError(t, next.Consume("single", handlers.ConsumerConfig{}, deposited.On(book("single"))))
	testkit.Run(t, next)
	closed := make(chan error, 1)
	go func() { closed <- old.Close() }()
	await(t, db, "bool_or(stopped) from millrace.inbox_process")
	write(t, next, 3, 3, 4)
	await(t, db, "count(*) = 8 from entry where account > 0")
	require.Empty(t, closed)
	require.Zero(testkit.Promise(t), testkit.Scan[int](t, db, "select count(*) from entry where account = 0"))

	finish()
	require.NoError(t, testkit.Receive(t, closed))
	requireOnceAndInOrder(t, db, 3*4)
	require.Zero(t, testkit.Scan[int](t, db, "select count(*) from millrace.inbox_suspect where crashes > 0"))
}
