//go:build gate

package pipeline_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/pipeline"
)

// hookedTeam runs a handler under Handle or under Middleware, with the hook as OnApplied, OnRetried and OnDisposed. The handler
// always fails for the event "fails".
func hookedTeam(t *testing.T, moved bool, hook func(name string, msg *message.Message)) *team {
	t.Helper()
	m := &team{t: t, db: testkit.Migrated(t), name: "billing", topic: "orders", log: watermill.NewCaptureLogger()}
	var err error
	m.p, err = pipeline.New(m.db, pipeline.Config{
		Broker: pipeline.Postgres, HandlerTimeout: time.Second, ReplayInterval: 20 * time.Millisecond,
		Retry: middleware.Retry{MaxRetries: 1, InitialInterval: time.Millisecond}, Park: middleware.Park{MaxRounds: 1, MinDelay: time.Hour, MaxDelay: time.Hour},
		OnApplied:  func(_ string, msg *message.Message) { hook("applied", msg) },
		OnRetried:  func(_ string, msg *message.Message, _ string) { hook("retried", msg) },
		OnDisposed: func(_ string, msg *message.Message, _ inbox.Disposition) { hook("disposed", msg) },
	}, m.log)
	require.NoError(t, err)
	handler := func(msg *message.Message) error {
		if msg.UUID == "fails" {
			return errors.New("planted")
		}
		return nil
	}
	if !moved {
		require.NoError(t, m.p.Handle(m.name, m.topic, handler))
	}
	if testkit.Run(t, m.p); moved {
		m.run(handler, m.p.Middleware)
	}
	return m
}

func TestAHookThatWaitsForItsContextEndsInSilence(t *testing.T) {
	t.Parallel()
	for name, moved := range map[string]bool{"Handle": false, "Middleware": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ended := make(chan string, 100)
			m := hookedTeam(t, moved, func(name string, msg *message.Message) {
				if <-msg.Context().Done(); errors.Is(msg.Context().Err(), context.DeadlineExceeded) {
					ended <- name + " " + msg.UUID
				}
			})
			m.write("works", "fails")
			for _, want := range []string{"applied works", "retried fails", "disposed fails"} {
				require.Equal(t, want, testkit.Await(t, ended, patience, want))
			}
			require.Equal(t, "fails parked, works done", m.rows())
			require.Contains(t, testkit.Scan[string](t, m.db, "select last_error from millrace.inbox where state = 'parked'"), "planted")
			require.NotContains(t, m.errors(), "ignores the end of its context")
		})
	}
}

func TestAHookThatIgnoresItsDeadlineCountsAsAHangingHandler(t *testing.T) {
	t.Parallel()
	for name, moved := range map[string]bool{"Handle": false, "Middleware": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			release := make(chan struct{})
			defer close(release)
			m := hookedTeam(t, moved, func(string, *message.Message) { <-release })
			m.write("works")
			require.Eventually(t, func() bool { return strings.Contains(m.errors(), "ignores the end of its context") }, patience, 20*time.Millisecond)
		})
	}
}
