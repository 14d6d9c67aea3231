package pipeline_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

// restartSQL changes the anchor, as a restart of the database does. The lease shows later whether the process has renewed it since.
const restartSQL = `lock table millrace.inbox_cursor; update millrace.incarnation set id = default; update millrace.inbox_cursor set lease_until = now()`

func TestARestartOfTheDatabaseLetsAHandlerWithoutATransactionFinish(t *testing.T) {
	t.Parallel()
	c, finish := &careless{way: "first"}, make(chan struct{})
	s := newCarelessService(t, pipeline.Postgres, c)
	handlers := make(chan context.Context, 1)
	s.config.CloseTimeout = longPatience
	s.interruption = func(ctx context.Context) <-chan struct{} { handlers <- ctx; return finish }
	s.start()
	s.beginSlowCalls()
	testkit.Exec(t, s.db, restartSQL)
	require.Eventually(t, func() bool {
		return testkit.Scan[bool](t, s.db, "select lease_until > now() from millrace.inbox_cursor")
	}, patience, 10*time.Millisecond, "another process could take the topic")
	require.NoError(t, testkit.Receive(t, handlers).Err())
	close(finish)
	s.publish(lastEvent, lastEvent)
	s.awaitEffects(lastEvent)
	require.False(testkit.Promise(t), c.hasEffect(slowEvent), "only a second run has an effect")
}

func TestAHandlerIsCancelledIfItsCursorIsLostAfterARestart(t *testing.T) {
	t.Parallel()
	s := newCarelessService(t, pipeline.Postgres, &careless{way: "first"})
	s.config.CloseTimeout = time.Hour
	s.start()
	s.beginSlowCalls()
	testkit.Exec(t, s.db, restartSQL+", owner = gen_random_uuid(); update millrace.inbox_cursor set lease_until = now() + interval '3 seconds'")
	s.requireNoLoss()
}
