//go:build gate

package router_test

import (
	"context"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/router"
)

// blocked is a broker's client whose Publish and Close return only when the test has ended.
type blocked struct{ over <-chan struct{} }

func (b blocked) Publish(string, ...*message.Message) error { return b.Close() }

func (b blocked) Close() error {
	<-b.over
	return nil
}

func (blocked) Subscribe(ctx context.Context, _ string) (<-chan *message.Message, error) {
	out := make(chan *message.Message)
	context.AfterFunc(ctx, func() { close(out) })
	return out, nil
}

func TestAPublishThatHangsIsCountedAndClosingIsBounded(t *testing.T) {
	t.Parallel()
	db, broker := testkit.Migrated(t), blocked{t.Context().Done()}
	testkit.Exec(t, db, "insert into millrace.outbox (event_id, topic) values ('e-1', 'orders')")
	r, err := router.New(db, router.Config{
		Publisher: broker, CloseTimeout: 100 * time.Millisecond,
		SubscriberConstructor: func(_, _ string) (message.Subscriber, error) { return broker, nil },
	}, nil)
	require.NoError(t, err)
	require.NoError(t, r.Handle("mails", "orders", ignore))
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- r.Run(ctx) }()
	require.Eventually(t, func() bool { return r.RelayStats().Unanswered > 100*time.Millisecond }, time.Minute, 5*time.Millisecond)
	stop()
	require.Eventually(t, func() bool { return len(ended) == 1 }, 20*time.Second, 5*time.Millisecond, "Run does not return")
	err = <-ended
	require.ErrorContains(t, err, "the publisher did not close in time")
	require.ErrorContains(t, err, "a subscriber did not close in time")
	require.Zero(t, r.RelayStats().Unanswered)
}

func TestALimitedRunEndsAlthoughPublishHangs(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	testkit.Exec(t, db, "insert into millrace.outbox (event_id, topic) values ('e-1', 'orders')")
	f, err := forwarder.NewForwarder(db, blocked{t.Context().Done()}, forwarder.Config{Outbox: outbox.SubscriberConfig{CloseTimeout: time.Millisecond}}, nil)
	require.NoError(t, err)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	ended := make(chan error, 1)
	go func() {
		_, err := f.RunOnce(ctx, 1)
		ended <- err
	}()
	require.Eventually(t, func() bool { return f.Stats().Unanswered > 0 }, time.Minute, 5*time.Millisecond)
	stop()
	require.Eventually(t, func() bool { return len(ended) == 1 }, 20*time.Second, 5*time.Millisecond, "RunOnce does not return")
	require.ErrorIs(t, <-ended, context.Canceled)
}
