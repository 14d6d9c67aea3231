package delivery_test

import (
	"context"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	stock "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/delivery/atleastonce"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// This test also notices a release of Watermill or Go in which the handler's begin has another name on the call stack.
func TestWithoutATransactionAHandlersOwnDeadlineIsNoTimeLimit(t *testing.T) {
	t.Parallel()
	for want, inner := range map[string][]message.HandlerMiddleware{"e1 done": {stock.Recoverer}, "e1 dead": {stock.Timeout(time.Hour)}} {
		w := newWithoutTx(t)
		require.Equal(t, ack, w.deliver(record(t.Context(), "e1", "{}"), func(sent *message.Message) {
			router, source := message.NewDefaultRouter(watermill.NopLogger{}), make(oneMessage, 1)
			source <- sent
			router.AddMiddleware(func(h message.HandlerFunc) message.HandlerFunc {
				return func(msg *message.Message) ([]*message.Message, error) {
					return atleastonce.ErrorNoteOf(msg).Around(h, msg)
				}
			})
			router.AddConsumerHandler("handler", topic, source, func(msg *message.Message) error {
				ctx, cancel := context.WithTimeout(msg.Context(), time.Millisecond)
				defer cancel()
				msg.SetContext(ctx)
				<-ctx.Done()
				return nil
			}).AddMiddleware(inner...)
			go func() { <-sent.Acked(); close(source) }()
			assert.NoError(t, router.Run(t.Context()))
		}))
		require.Equal(testkit.Promise(t), want, w.rows())
	}
}
