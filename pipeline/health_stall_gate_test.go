//go:build gate

package pipeline_test

import (
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	wmiddleware "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/pipeline"
)

func waitsForItsContext(msg *message.Message) error {
	<-msg.Context().Done()
	return msg.Context().Err()
}

func TestHealthTellsOfATimeoutThatEndsEveryDelivery(t *testing.T) {
	t.Parallel()
	timeout := wmiddleware.Timeout(2 * time.Second)
	withMiddleware, own := newTeam(t), newTeam(t)
	withMiddleware.run(waitsForItsContext, timeout, withMiddleware.p.Middleware)
	own.run(waitsForItsContext, timeout, middleware.DeadLetter{DB: own.db}.Middleware, middleware.Dedup{DB: own.db}.Middleware)
	withMiddleware.write("a")
	own.write("a")
	require.Eventually(t, func() bool {
		stands := func(m *team) bool {
			err := m.p.Health(t.Context())
			return err != nil && strings.Contains(err.Error(), "has stood")
		}
		first, second := stands(withMiddleware), stands(own)
		return first && second
	}, 2*time.Minute, time.Second)
	require.Contains(t, withMiddleware.errors(), "move Timeout after Middleware")
}

func TestHealthPassesWhileAttemptsThatTimeOutCount(t *testing.T) {
	t.Parallel()
	m := newTeam(t)
	m.run(waitsForItsContext, middleware.DeadLetter{DB: m.db}.Middleware, middleware.Retry{}.Middleware,
		middleware.Timeout(5*time.Second), middleware.Dedup{DB: m.db}.Middleware)
	m.write("a")
	require.Eventually(t, func() bool {
		if err := m.p.Health(t.Context()); err != nil && strings.Contains(err.Error(), "has stood") {
			t.Error(err)
		}
		return m.rows() == "a dead"
	}, 2*time.Minute, time.Second)
}

func TestHealthTellsOfAHookThatHangs(t *testing.T) {
	t.Parallel()
	release := make(chan struct{})
	defer close(release)
	m := hookedTeam(t, false, func(string, *message.Message) { <-release })
	m.write("works")
	m.awaitHealth(pipeline.ErrHandlerHangs.Error(), 2*time.Minute)
}
