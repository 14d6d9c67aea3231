//go:build gate

package router_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/router"
)

func TestAFullDiskIsOneOutage(t *testing.T) {
	t.Parallel()
	db, log := testkit.Migrated(t), watermill.NewCaptureLogger()
	testkit.Exec(t, db, `
		create sequence tries;
		create function refuse() returns trigger language plpgsql as $$ begin
			if nextval('tries') <= 2 then raise disk_full; end if; return new; end $$;
		create trigger refuse before insert on millrace.inbox for each row execute function refuse()`)
	broker := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
	var applied atomic.Int32
	r, err := router.New(db, router.Config{
		ConsumeOnly: true, Retry: middleware.Retry{MaxRetries: middleware.NoRetries},
		SubscriberConstructor: func(_, _ string) (message.Subscriber, error) { return broker, nil },
		OnApplied:             func(string, *message.Message) { applied.Add(1) },
	}, log)
	require.NoError(t, err)
	require.NoError(t, r.Handle("billing", "orders", func(*message.Message) error { return nil }))
	ended := make(chan error, 1)
	go func() { ended <- r.Run(context.Background()) }()
	defer func() {
		require.NoError(t, r.Close())
		require.NoError(t, <-ended)
	}()
	<-r.Running()

	began := time.Now()
	require.NoError(t, broker.Publish("orders", event.New("paid", []byte("{}"))))
	require.GreaterOrEqual(t, time.Since(began), 4*time.Second, "a pause follows each refusal")
	require.EqualValues(t, 1, applied.Load())
	var lines []string
	for _, line := range log.Captured()[watermill.ErrorLogLevel] {
		if line.Err != nil && strings.Contains(line.Err.Error(), "disk_full") {
			lines = append(lines, line.Msg)
		}
	}
	require.Equal(t, []string{"The database's disk is full; messages wait until you free space"}, lines)

	require.Eventually(t, func() bool {
		for _, line := range log.Captured()[watermill.InfoLogLevel] {
			if line.Msg == "The database's disk has room again" {
				return true
			}
		}
		if err := broker.Publish("orders", event.New("paid", []byte("{}"))); err != nil {
			t.Error(err)
		}
		return false
	}, time.Minute, 200*time.Millisecond)
}
