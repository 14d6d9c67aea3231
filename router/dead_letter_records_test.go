package router_test

import (
	"errors"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/router"
)

func TestNoDeadLetterRecords(t *testing.T) {
	t.Parallel()
	db, broker := testkit.Migrated(t), gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil)
	require.NoError(t, broker.Publish("orders", event.New("order.paid", []byte("500"))))
	config := router.Config{
		Publisher: broker, NoDeadLetterRecords: true,
		SubscriberConstructor: func(_, _ string) (message.Subscriber, error) { return broker, nil },
	}
	r, err := router.New(db, config, nil)
	require.NoError(t, err)
	require.NoError(t, r.Handle("billing", "orders", func(*message.Message) error { return event.Permanent(errors.New("unknown currency")) }))
	ended := make(chan error, 1)
	go func() { ended <- r.Run(t.Context()) }()
	require.Eventually(t, func() bool {
		return testkit.Scan[bool](t, db, "select exists (select from millrace.inbox where state = 'dead' and payload = '500')")
	}, 30*time.Second, 5*time.Millisecond)
	require.NoError(t, r.Close())
	require.NoError(t, <-ended)
	require.Zero(t, testkit.Scan[int](t, db, "select count(*) from millrace.outbox"))

	config.DeadLetterTopic = "failures"
	require.ErrorContains(t, config.Validate(), "unset NoDeadLetterRecords")
}
