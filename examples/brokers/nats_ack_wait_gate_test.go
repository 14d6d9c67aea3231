//go:build gate

package brokers_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	watermillnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/nats-io/nats.go"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

// Watermill's NATS subscriber cancels a message's context after AckWaitTimeout, and NATS delivers the message again.
func TestNoSuccessCountsAfterTheAckWaitOfNATS(t *testing.T) {
	t.Parallel()
	d, url := database{t, testkit.Migrated(t)}, startNATS(t)
	stream := watermillnats.JetStreamConfig{AutoProvision: true, SubscribeOptions: []nats.SubOpt{nats.ManualAck(), nats.AckWait(2 * time.Second)}}
	subscriber, err := watermillnats.NewSubscriber(watermillnats.SubscriberConfig{URL: url, AckWaitTimeout: time.Second, JetStream: stream}, nil)
	require.NoError(t, err)
	publisher, err := watermillnats.NewPublisher(watermillnats.PublisherConfig{URL: url, JetStream: stream}, nil)
	require.NoError(t, err)
	defer publisher.Close()

	calls := map[string]*atomic.Int32{"once": {}, "always": {}}
	own := message.NewDefaultRouter(watermill.NopLogger{})
	own.AddMiddleware(middleware.Drain, middleware.DeadLetter{DB: d.db}.Middleware, middleware.Retry{}.Middleware, middleware.Dedup{DB: d.db}.Middleware)
	own.AddConsumerHandler("mails", "orders", subscriber, func(msg *message.Message) error {
		if calls[msg.UUID].Add(1) == 1 || msg.UUID == "always" {
			<-msg.Context().Done()
		}
		return nil
	})
	testkit.Run(t, own)
	for id := range calls {
		require.NoError(t, publisher.Publish("orders", event.New("order.changed", nil, event.WithID(id))))
	}
	d.await("count(*) = 2 from millrace.inbox")
	require.Equal(testkit.Promise(t), []string{"always dead", "once done"},
		testkit.Column[string](t, d.db, "select event_id || ' ' || state from millrace.inbox order by 1"))
	require.GreaterOrEqual(testkit.Promise(t), calls["once"].Load(), int32(2))
	require.EqualValues(t, 4, calls["always"].Load())
}
