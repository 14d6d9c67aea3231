//go:build gate

package adopt_test

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

func TestAPoisonMessageWhoseEventWasHandledAgainBecomesNoDeadLetter(t *testing.T) {
	t.Parallel()
	s := newShop(t, queue)
	poison := testkit.Topic(t, 1)
	p, err := pipeline.New(s.db, pipeline.Config{Brokers: s.brokers}, watermill.NopLogger{})
	require.NoError(t, err)
	poisonQueue, err := middleware.PoisonQueue(p.Publisher(), poison)
	require.NoError(t, err)
	subscriber, err := p.SubscriberWith(s.group, handlers.ConsumerConfig{NoTransaction: true})
	require.NoError(t, err)
	var mended atomic.Bool
	router := message.NewDefaultRouter(watermill.NopLogger{})
	router.AddMiddleware(poisonQueue)
	router.AddConsumerHandler(s.group, s.topic, subscriber, func(msg *message.Message) error {
		if mended.Load() && msg.UUID != "hopeless" {
			return nil
		}
		return errors.New("a bug")
	})
	defer testkit.Run(t, p)()
	stop := testkit.Run(t, router)

	for _, id := range []string{"mended", "untouched", "hopeless", "requeued"} {
		require.NoError(t, p.Publisher().Publish(s.topic, entry(id, "event_id", id)))
	}
	s.await("count(*) = 4 from millrace.inbox where state = 'done'")
	mended.Store(true)
	for _, id := range []string{"mended", "hopeless"} {
		s.run(0, "reconcile", "refill", "--handled", "--event", id, "--reason", "fixed", "--yes")
	}
	s.await("count(*) = 2 from millrace.inbox where state = 'done' and handled_before is not null")
	s.await("bool_and(state = 'sent') from millrace.outbox_status")
	for _, record := range testkit.ReadTopic(t, poison) {
		if string(record.Value) == "payload of requeued" {
			msg := message.NewMessage("requeued", record.Value)
			for _, h := range record.Headers {
				msg.Metadata[h.Key] = string(h.Value)
			}
			delete(msg.Metadata, "_watermill_message_uuid")
			require.NoError(t, p.Publisher().Publish(s.topic, msg))
		}
	}
	s.await("count(*) = 5 from millrace.inbox where state = 'done'")
	s.await("bool_and(state = 'sent') from millrace.outbox_status")
	s.awaitNoLag(s.group)
	stop()

	s.run(0, s.ofConsumer("import", "--poison-topic", poison, "--yes")...)
	require.Equal(testkit.Promise(t), "payload of hopeless, payload of untouched",
		s.value("string_agg(convert_from(payload, 'UTF8'), ', ' order by payload) from millrace.inbox where state = 'dead'"))
}
