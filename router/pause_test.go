package router_test

import (
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/router"
)

// pausable is a process with the consumers "mails" and "books", which has only a consumer's rights.
type pausable struct {
	*router.Router
	broker  *gochannel.GoChannel
	log     *watermill.CaptureLoggerAdapter
	handled chan string
}

func startPausable(t *testing.T, dsn string) pausable {
	p := pausable{broker: gochannel.NewGoChannel(gochannel.Config{}, nil), log: watermill.NewCaptureLogger(), handled: make(chan string, 10)}
	var err error
	p.Router, err = router.New(testkit.Open(t, "postgres", dsn), router.Config{
		ConsumeOnly: true, ReplayInterval: 10 * time.Millisecond,
		SubscriberConstructor: func(_, _ string) (message.Subscriber, error) { return p.broker, nil },
	}, p.log)
	require.NoError(t, err)
	for _, name := range []string{"mails", "books"} {
		require.NoError(t, p.Handle(name, "orders", func(msg *message.Message) error {
			p.handled <- name + " " + msg.UUID
			return nil
		}))
	}
	testkit.Run(t, p)
	return p
}

// passes publishes an event, and requires that "books" is the next consumer to handle one.
func (p pausable) passes(t *testing.T, id string) {
	msg := message.NewMessage(id, nil)
	msg.Metadata.Set(event.IDKey, id)
	require.NoError(t, p.broker.Publish("orders", msg))
	require.Equal(t, "books "+id, testkit.Receive(t, p.handled))
}

func (p pausable) awaitPause(t *testing.T) {
	require.Eventually(t, func() bool {
		for _, line := range p.log.Captured()[watermill.InfoLogLevel] {
			if line.Msg == "Consumer is paused; its events wait" {
				return true
			}
		}
		return false
	}, time.Minute, 5*time.Millisecond)
}

func TestAPauseHoldsEveryProcessOfOneConsumer(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	consumer, by := testkit.As(t, dsn, migrations.Consumer, migrations.Writer), inbox.By{Actor: "ann", Reason: "bad deploy"}
	store, err := inbox.NewStore(testkit.Open(t, "postgres", testkit.As(t, dsn, migrations.Operator)), inbox.Config{})
	require.NoError(t, err)
	running := startPausable(t, consumer)
	require.NoError(t, store.Pause(t.Context(), "mails", by, true))
	require.ErrorIs(t, store.Resume(t.Context(), "mails", by, false), inbox.ErrNotPaused, "a dry run pauses nothing")
	require.NoError(t, store.Pause(t.Context(), "mails", by, false))
	require.ErrorIs(t, store.Pause(t.Context(), "mails", by, false), inbox.ErrPaused)
	running.awaitPause(t)
	running.passes(t, "e-1")

	restarted := startPausable(t, consumer)
	restarted.passes(t, "e-2")
	require.NoError(t, restarted.Health(t.Context()))
	closed := startPausable(t, consumer)
	closed.passes(t, "e-3")
	require.NoError(t, closed.Close(), "a waiting delivery does not delay the end")
	require.Zero(t, testkit.Scan[int](t, db, "select count(*) from millrace.inbox where consumer = 'mails'"))

	require.NoError(t, store.Resume(t.Context(), "mails", by, false))
	require.Equal(t, "mails e-1", testkit.Receive(t, running.handled))
	require.Equal(t, "mails e-2", testkit.Receive(t, restarted.handled))
	require.Equal(t, "consumer.pause consumer.resume", testkit.Scan[string](t, db, "select string_agg(action, ' ' order by id) from millrace.audit"))
}

func TestAPausedConsumerGetsOnlyEventsReplayedDuringThePause(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	store, err := inbox.NewStore(db, inbox.Config{})
	require.NoError(t, err)
	ctx, by := t.Context(), inbox.By{Actor: "ann", Reason: "try the fix"}
	failed := func(id string) inbox.Event {
		return inbox.Event{Consumer: "mails", ID: id, Headers: map[string]string{}, Delivery: event.Delivery{Topic: "orders"}}
	}
	for _, id := range []string{"before", "during"} {
		_, err := store.Bury(ctx, failed(id), inbox.Death{}, nil)
		require.NoError(t, err)
	}
	_, err = store.Park(ctx, failed("parked"), inbox.Death{}, 0, inbox.Block)
	require.NoError(t, err)
	require.NoError(t, store.Replay(ctx, "mails", "before", by))
	require.NoError(t, store.Pause(ctx, "mails", by, false))
	require.NoError(t, store.Replay(ctx, "mails", "during", by))

	p := startPausable(t, dsn)
	require.Equal(t, "mails during", testkit.Receive(t, p.handled))
	require.Zero(t, testkit.Scan[int](t, db, "select count(*) from millrace.inbox where claim > 0 and event_id <> 'during'"))
	require.NoError(t, store.Resume(ctx, "mails", by, false))
	require.ElementsMatch(t, []string{"mails before", "mails parked"}, []string{testkit.Receive(t, p.handled), testkit.Receive(t, p.handled)})
}
