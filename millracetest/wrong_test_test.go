package millracetest_test

import (
	"context"
	"database/sql"
	"fmt"
	"io"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/millracetest"
	"github.com/millrace-go/millrace/outbox"
)

// mocked is a test that a handler can fail.
type mocked struct {
	testkit.Example
	mu   sync.Mutex
	said string
}

func (m *mocked) Errorf(format string, args ...any) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.said += fmt.Sprintf(format, args...)
}

func (m *mocked) Failed() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.said != ""
}

func (*mocked) FailNow() { runtime.Goexit() }

// runMocked returns what a test has reported, including its cleanups.
func runMocked(test func(*mocked, *millracetest.Kit)) string {
	var m mocked
	var running sync.WaitGroup
	running.Go(func() {
		defer m.Done()
		test(&m, millracetest.New(&m, millracetest.Config{}))
	})
	running.Wait()
	return m.said
}

func checkOut(ctx context.Context, kit *millracetest.Kit, result error) error {
	return outbox.JoinTx(ctx, kit.DB(), func(ctx context.Context, tx *sql.Tx) error {
		if err := kit.Outbox().Publish("orders", event.InTx(ctx, paid("1"), tx)); err != nil {
			return err
		}
		return result
	})
}

func TestNoEventDoesNotPassInsideAnOpenTransaction(t *testing.T) {
	t.Parallel()
	said := runMocked(func(m *mocked, kit *millracetest.Kit) {
		tx, err := kit.DB().Begin()
		require.NoError(m, err)
		m.Cleanup(func() { assert.NoError(t, tx.Rollback()) })
		kit.Commits(func() error { return checkOut(event.ContextWithTx(t.Context(), tx), kit, nil) })
	})
	require.Contains(t, said, "has published and is still open")
}

func TestATransactionThatTheCallDoesNotUseMayStayOpen(t *testing.T) {
	t.Parallel()
	kit := millracetest.New(t, millracetest.Config{})
	tx, err := kit.DB().Begin()
	require.NoError(t, err)
	inTx := event.ContextWithTx(t.Context(), tx)
	require.ErrorIs(t, kit.RollsBack(func() error { return checkOut(inTx, kit, io.EOF) }), io.EOF, "its savepoint has undone the event")
	require.NoError(t, checkOut(inTx, kit, nil))
	kit.Commits(func() error { return nil })
	kit.Commits(tx.Commit, "order.paid")
}

func TestTheKitDoesNotWaitForAHandlerThatHasEndedTheTest(t *testing.T) {
	t.Parallel()
	began := time.Now()
	said := runMocked(func(m *mocked, kit *millracetest.Kit) {
		subscriber, err := kit.SubscriberWith("billing", handlers.ConsumerConfig{NoTransaction: true})
		require.NoError(m, err)
		router := message.NewDefaultRouter(nil)
		router.AddConsumerHandler("bill", "orders", subscriber, func(*message.Message) error {
			m.Errorf("unexpected call. ")
			m.FailNow()
			return nil
		})
		ended := make(chan error, 1)
		go func() { ended <- router.Run(t.Context()) }()
		<-router.Running()
		m.Cleanup(func() {
			assert.NoError(t, router.Close())
			assert.NoError(t, <-ended)
		})
		kit.Deliver("orders", paid("1"))
	})
	require.Regexp(t, "^unexpected call. millracetest: Drain: the test has failed inside a handler[^:]*$", said)
	require.Less(t, time.Since(began), 20*time.Second)
}
