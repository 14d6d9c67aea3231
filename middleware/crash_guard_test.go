package middleware_test

import (
	"context"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

func TestOnlyTheFirstEventsOfAPartitionCostANote(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for maxCrashes, expected := range map[int]int{0: 16, middleware.NoCrashLimit: 0} {
		notes := 0
		handle := r.consumer(middleware.DeadLetter{Consumer: "projection", MaxCrashes: maxCrashes}, func(*message.Message) error {
			notes += r.count("select count(*) from millrace.inbox_suspect")
			return nil
		})
		for range 20 {
			handle("orders", event.New("order.paid", nil))
		}
		require.Equal(t, expected, notes)
	}
	require.ErrorContains(t, middleware.DeadLetter{DB: r.db, MaxCrashes: 3}.Validate(), "use at least 4")
}

func TestEventsTakeEffectWithoutTheTableOfSuspects(t *testing.T) {
	t.Parallel()
	r, logger := newRig(t), &testkit.Log{}
	testkit.Exec(t, r.db, "drop table millrace.inbox_suspect")
	handle := r.consumer(middleware.DeadLetter{Consumer: "projection", Logger: logger}, write)
	handle("orders", event.New("order.paid", nil))
	handle("orders", event.New("order.paid", nil))
	require.Equal(t, 2, r.effects())
	require.Len(t, logger.Errors(""), 1)
	require.Contains(t, logger.Errors("")[0], "migrate up")
}

// The test is not parallel, because a suspect stops all handlers of the process.
func TestAParkedEventThatCrashesItsProcessBecomesADeadLetter(t *testing.T) {
	r := newRig(t)
	e := inbox.Event{Consumer: "projection", ID: "e-1", Delivery: event.Delivery{Topic: "orders"}}
	_, err := r.store.Park(t.Context(), e, inbox.Death{}, 0, inbox.Block)
	require.NoError(t, err)
	testkit.Exec(t, r.db, `update millrace.inbox set claim = 8;
		insert into millrace.inbox_suspect values ('projection', 'e-1', 6, gen_random_uuid())`)
	parked, err := inbox.NewSubscriber(r.db, inbox.SubscriberConfig{Consumer: "projection"}, nil)
	require.NoError(t, err)
	defer parked.Close()
	messages, err := parked.Subscribe(context.Background(), "orders")
	require.NoError(t, err)
	msg := <-messages
	defer msg.Ack()
	_, err = middleware.DeadLetter{DB: r.db}.Middleware(middleware.Dedup{DB: r.db}.Middleware(withoutEvents(write)))(msg)
	require.NoError(t, err)
	require.Zero(t, r.effects())
	require.Equal(t, inbox.ClassCrash, r.dead()[0].ErrorClass)
}

// The test is not parallel, because a suspect stops all handlers of the process.
func TestASuspectDoesNotWaitForItselfUnderTwoDeadLetters(t *testing.T) {
	r := newRig(t)
	msg := event.New("order.paid", nil)
	testkit.Exec(t, r.db, "insert into millrace.inbox_suspect values ('projection', $1, 4, gen_random_uuid())", msg.UUID)
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	msg.SetContext(ctx)
	dead := middleware.DeadLetter{DB: r.db, Consumer: "projection"}
	_, err := dead.Middleware(dead.Middleware(middleware.Dedup{DB: r.db, Consumer: "projection"}.Middleware(withoutEvents(write))))(msg)
	require.NoError(t, err)
	require.Equal(t, 1, r.effects())
	require.Zero(t, r.count("select count(*) from millrace.inbox_suspect"))
}
