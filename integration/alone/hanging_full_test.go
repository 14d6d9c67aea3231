//go:build full

package alone_test

import (
	"context"
	"database/sql"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

func TestHealthAsksForARestartWhileAHandlerHangs(t *testing.T) {
	t.Parallel()
	db, dsn := newDatabase(t)
	entered, leave := make(chan struct{}), make(chan struct{})
	enter, finish := sync.OnceFunc(func() { close(entered) }), sync.OnceFunc(func() { close(leave) })
	defer finish()
	p := open(t, dsn, onPostgres)
	require.NoError(t, p.Consume("single", handlers.ConsumerConfig{HandlerTimeout: 3 * time.Second}, deposited.On(func(ctx context.Context, tx *sql.Tx, d deposit) error {
		enter()
		<-leave
		return book("single")(ctx, tx, d)
	})))
	testkit.Run(t, p)
	hangs := func() bool { return errors.Is(p.Health(t.Context()), pipeline.ErrHandlerHangs) }
	require.False(t, hangs())
	write(t, p, 1, 1, 1)
	testkit.Await(t, entered, time.Minute, "the handler does not begin")
	require.Eventually(t, hangs, time.Minute, 100*time.Millisecond)
	require.ErrorContains(t, p.Health(t.Context()), "consumer single: a handler hangs")

	finish()
	requireOnceAndInOrder(t, db, 1)
	require.False(t, hangs())
}
