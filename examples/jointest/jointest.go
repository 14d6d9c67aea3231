// Package jointest checks that a recipe which joins a handler's transaction loses no update.
package jointest

import (
	"context"
	"database/sql"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/millracetest"
)

// The statements of a Change.
const (
	Read  = "select marks from form"
	Write = "update form set marks = "
)

// Change is a repository's function. At repeatable read, it runs Read, passes the result to edit, and stores edit's result with Write.
type Change func(ctx context.Context, edit func(marks string) string) error

// KeepsOverlappingChanges lets another transaction commit between the read and the write of a change. Both changes must be kept,
// or a weaker handler's transaction must give an error that names the setting. It tries Consume, an own router and no handler.
func KeepsOverlappingChanges(t *testing.T, recipe func(*testing.T, *millracetest.Kit) Change) {
	t.Helper()
	start := func(t *testing.T) (*millracetest.Kit, func(context.Context) error) {
		t.Helper()
		kit := millracetest.New(t, millracetest.Config{Setup: "create table form as select '' marks"})
		change := recipe(t, kit)
		var overlapped atomic.Bool
		return kit, func(ctx context.Context) error {
			var other error
			err := change(ctx, func(marks string) string {
				if !overlapped.Swap(true) {
					_, other = kit.DB().ExecContext(ctx, Write+"marks || 'a'")
				}
				return marks + "b"
			})
			return errors.Join(err, other)
		}
	}
	t.Run("no handler", func(t *testing.T) {
		kit, change := start(t)
		err := change(t.Context())
		if err != nil { // a recipe may leave the repeat to its caller
			require.ErrorContains(t, err, "could not serialize")
			require.NoError(t, change(t.Context()))
		}
		require.Equal(t, "ab", marks(t, kit))
	})
	for setting, consume := range map[string]consumer{"ConsumerConfig.Isolation": declared, "Dedup.Isolation": onOwnRouter} {
		t.Run(setting, func(t *testing.T) {
			kit, change := start(t)
			consume(t, kit, "weak", inbox.ReadCommitted, change)
			kit.Deliver("weak", message.NewMessage("1", []byte("1")))
			require.Empty(t, marks(t, kit))
			dead := kit.DeadLetters()
			require.Len(t, dead, 1)
			require.Contains(t, dead[0].LastError, setting)

			consume(t, kit, "strong", inbox.RepeatableRead, change)
			kit.Deliver("strong", message.NewMessage("2", []byte("2")))
			require.Equal(t, "ab", marks(t, kit))
		})
	}
}

// A consumer handles the topic of its name with change.
type consumer func(t *testing.T, kit *millracetest.Kit, name string, level inbox.Isolation, change func(context.Context) error)

func declared(t *testing.T, kit *millracetest.Kit, name string, level inbox.Isolation, change func(context.Context) error) {
	t.Helper()
	handler := handlers.Raw(func(ctx context.Context, _ *sql.Tx, _ *message.Message) error { return change(ctx) })
	config := handlers.ConsumerConfig{Isolation: level, Park: &middleware.Park{}}
	require.NoError(t, kit.Consume(name, config, handlers.Route{Topic: name, Handler: handler}))
}

func onOwnRouter(t *testing.T, kit *millracetest.Kit, name string, level inbox.Isolation, change func(context.Context) error) {
	t.Helper()
	router, err := message.NewRouter(message.RouterConfig{}, nil)
	require.NoError(t, err)
	router.AddMiddleware(middleware.DeadLetter{DB: kit.DB()}.Middleware, middleware.Dedup{DB: kit.DB(), Isolation: level}.Middleware)
	subscriber, err := kit.Subscriber(name)
	require.NoError(t, err)
	router.AddConsumerHandler(name, name, subscriber, func(msg *message.Message) error { return change(msg.Context()) })
	ended := make(chan error, 1)
	go func() { ended <- router.Run(t.Context()) }()
	t.Cleanup(func() { require.NoError(t, <-ended) })
	<-router.Running()
}

func marks(t *testing.T, kit *millracetest.Kit) (marks string) {
	t.Helper()
	require.NoError(t, kit.DB().QueryRowContext(t.Context(), Read).Scan(&marks))
	return marks
}
