//go:build gate

package middleware_test

import (
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	wmiddleware "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

func TestAPauseLosesNoCopiedMessageUnderATimeout(t *testing.T) {
	t.Parallel()
	timeout := wmiddleware.Timeout(time.Second)
	retry := wmiddleware.Retry{MaxRetries: 2, InitialInterval: tick, ResetContextOnRetry: true}.Middleware
	for name, outer := range map[string][]message.HandlerMiddleware{
		"the copy first": {copying, timeout}, "the timeout first": {timeout, copying}, "a retry of the copy": {copying, retry, timeout},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := pausedRig(t)
			r.router(append(outer, middleware.Dedup{DB: r.db}.Middleware), map[string]message.NoPublishHandlerFunc{"billing": write})
			acked := make(chan error, 1)
			go func() { acked <- r.source.Publish("orders", event.New("order.paid", nil)) }()
			testkit.Never(t, func() bool { return len(acked) > 0 || r.effects() > 0 }, 2*time.Second, tick)
			require.NoError(t, r.store.Resume(t.Context(), "billing", onCall, false))
			require.NoError(t, testkit.Await(t, acked, patience, "the message still waits"))
			require.Equal(testkit.Promise(t), 1, r.effects())
		})
	}
}
