// Package jointest checks recipes and ORM adapters that join a handler's transaction.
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
// or a weaker handler's transaction must give an error that names the setting. It tries each way to consume, and no handler.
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
	for name, way := range map[string]struct {
		consume consumer
		setting string
	}{
		"Consume":    {declared, "ConsumerConfig.Isolation"},
		"Middleware": {underMiddleware, "ConsumerConfig.Isolation"},
		"own chain":  {underOwnChain, "Dedup.Isolation"},
	} {
		t.Run(name, func(t *testing.T) {
			kit, change := start(t)
			way.consume(t, kit, "weak", inbox.ReadCommitted, change)
			kit.Deliver("weak", message.NewMessage("1", []byte("1")))
			require.Empty(t, marks(t, kit))
			dead := kit.DeadLetters()
			require.Len(t, dead, 1)
			require.Contains(t, dead[0].LastError, way.setting)

			way.consume(t, kit, "strong", inbox.RepeatableRead, change)
			kit.Deliver("strong", message.NewMessage("2", []byte("2")))
			require.Equal(t, "ab", marks(t, kit))
		})
	}
}

// OwnPool opens a second pool on the kit's database, as an application has one for its repositories.
func OwnPool(t *testing.T, kit *millracetest.Kit) *sql.DB {
	t.Helper()
	db, err := sql.Open("pgx", kit.URL())
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	return db
}

// A consumer handles the topic of its name with change.
type consumer func(t *testing.T, kit *millracetest.Kit, name string, level inbox.Isolation, change func(context.Context) error)

func declared(t *testing.T, kit *millracetest.Kit, name string, level inbox.Isolation, change func(context.Context) error) {
	t.Helper()
	handler := handlers.Raw(func(ctx context.Context, _ *sql.Tx, _ *message.Message) error { return change(ctx) })
	config := handlers.ConsumerConfig{Isolation: level, Park: &middleware.Park{}}
	require.NoError(t, kit.Consume(name, config, handlers.Route{Topic: name, Handler: handler}))
}

func underMiddleware(t *testing.T, kit *millracetest.Kit, name string, level inbox.Isolation, change func(context.Context) error) {
	t.Helper()
	subscriber, err := kit.SubscriberWith(name, handlers.ConsumerConfig{Isolation: level, Park: &middleware.Park{}})
	require.NoError(t, err)
	runRouter(t, name, subscriber, change, kit.Middleware)
}

func underOwnChain(t *testing.T, kit *millracetest.Kit, name string, level inbox.Isolation, change func(context.Context) error) {
	t.Helper()
	subscriber, err := kit.Subscriber(name)
	require.NoError(t, err)
	runRouter(t, name, subscriber, change, middleware.DeadLetter{DB: kit.DB()}.Middleware, middleware.Dedup{DB: kit.DB(), Isolation: level}.Middleware)
}

func runRouter(t *testing.T, name string, subscriber message.Subscriber, change func(context.Context) error, chain ...message.HandlerMiddleware) {
	t.Helper()
	router := message.NewDefaultRouter(nil)
	router.AddMiddleware(chain...)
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
