//go:build gate

package unchanged_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestMiddlewareStillHoldsACopyThatNeedsItsTransaction(t *testing.T) {
	t.Parallel()
	s := newService(t, "postgres")
	r := s.replica()
	hold, entered, release := holdAt(t, "a-0")
	s.handle(r, s.topic, handlers.ConsumerConfig{}, hold)
	exact, err := r.Subscriber("exact")
	require.NoError(t, err)
	whileTheOtherRuns := func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			<-entered
			defer release()
			return h(msg)
		}
	}
	r.router.AddConsumerHandler("exact", s.topic, exact, func(*message.Message) error {
		t.Error("the handler runs without its transaction")
		return nil
	}).AddMiddleware(whileTheOtherRuns, passOnACopy, r.Middleware)
	defer testkit.Run(t, r.router)()
	defer testkit.Run(t, r.Pipeline)() // it closes first, which ends the hold
	s.write("a-0")
	s.awaitError("has lost its router's context")
}
