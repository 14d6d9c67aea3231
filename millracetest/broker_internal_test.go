package millracetest

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
)

func TestARouterThatStopsDuringADeliveryIsAnError(t *testing.T) {
	t.Parallel()
	s := &subscription{messages: make(chan *message.Message)}
	go func() {
		msg := <-s.messages
		s.end()
		msg.Nack()
	}()
	require.ErrorContains(t, s.deliver(t.Context(), record{msg: message.NewMessage("a", nil)}), "router has stopped")
}
