package router_test

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/router"
)

func ignore(*message.Message) error { return nil }

func TestAMissingPartOfTheBrokerIsNamed(t *testing.T) {
	db := testkit.DB(t)
	_, err := router.New(db, router.Config{MaxMessageBytes: -1, SubscriberCloseTimeout: -1}, nil)
	for _, field := range []string{"Publisher: missing", "MaxMessageBytes", "SubscriberCloseTimeout"} {
		require.ErrorContains(t, err, field)
	}
	for want, constructor := range map[string]func(_, _ string) (message.Subscriber, error){
		"set Config.SubscriberConstructor": nil,
		"returned nil":                     func(_, _ string) (message.Subscriber, error) { return nil, nil },
		"consumer mails: no orders":        func(_, topic string) (message.Subscriber, error) { return nil, errors.New("no " + topic) },
	} {
		r, err := router.New(db, router.Config{ConsumeOnly: true, SubscriberConstructor: constructor}, nil)
		require.NoError(t, err)
		require.ErrorContains(t, r.Handle("mails", "orders", ignore), want)
		require.NoError(t, r.Close())
	}
}

type flakyPublisher struct{ up atomic.Bool }

func (p *flakyPublisher) Publish(string, ...*message.Message) error {
	if !p.up.Load() {
		return errors.New("not connected")
	}
	return nil
}

func (*flakyPublisher) Close() error { return nil }

func TestHealthNamesFailingSendsUntilTheySucceed(t *testing.T) {
	t.Parallel()
	db, publisher := testkit.Migrated(t), &flakyPublisher{}
	testkit.Exec(t, db, "insert into millrace.outbox (event_id, topic) values ('e-1', 'orders')")
	r, err := router.New(db, router.Config{Publisher: publisher}, nil)
	require.NoError(t, err)
	ended := make(chan error, 1)
	go func() { ended <- r.Run(t.Context()) }()
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		assert.ErrorContains(c, r.Health(t.Context()), "last send failed: not connected")
	}, time.Minute, 5*time.Millisecond)

	publisher.up.Store(true)
	require.Eventually(t, func() bool { return r.Health(t.Context()) == nil }, time.Minute, 5*time.Millisecond)
	require.NoError(t, r.Close())
	require.NoError(t, <-ended)
}

func TestHealthNamesASubscriptionThatEnded(t *testing.T) {
	t.Parallel()
	broker := gochannel.NewGoChannel(gochannel.Config{}, nil)
	r, err := router.New(testkit.Migrated(t), router.Config{
		ConsumeOnly: true, SubscriberConstructor: func(_, _ string) (message.Subscriber, error) { return broker, nil },
	}, nil)
	require.NoError(t, err)
	require.NoError(t, r.Handle("mails", "orders", ignore))
	require.ErrorContains(t, r.Health(t.Context()), "not running yet")
	ended := make(chan error, 1)
	go func() { ended <- r.Run(t.Context()) }()
	require.Eventually(t, func() bool { return r.Health(t.Context()) == nil }, time.Minute, 5*time.Millisecond)

	require.NoError(t, broker.Close())
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		assert.ErrorContains(c, r.Health(t.Context()), "consumer mails: its subscription has ended")
	}, time.Minute, 5*time.Millisecond)
	require.NoError(t, r.Close())
	require.NoError(t, <-ended)
	require.ErrorIs(t, r.Health(t.Context()), router.ErrClosed)
}
