package millracetest_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/millracetest"
)

func TestDrainDeliversTheEventsOfPublisher(t *testing.T) {
	t.Parallel()
	kit := millracetest.New(t, millracetest.Config{})
	handled := make(chan string, 2)
	runOwnRouter(t, kit, func(msg *message.Message) error {
		handled <- msg.UUID + " " + string(msg.Payload)
		return nil
	}, kit.Middleware)
	for _, state := range []string{"locked", "open"} {
		require.NoError(t, kit.Publisher().Publish("orders", message.NewMessage("order-7", []byte(state))))
	}
	kit.Drain()
	require.Len(t, handled, 2)
	require.Equal(t, []string{"order-7 locked", "order-7 open"}, []string{<-handled, <-handled})
}
