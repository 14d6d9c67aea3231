package delivery_test

import (
	"context"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/inboxstore"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/delivery/lostcontext"
	"github.com/millrace-go/millrace/internal/delivery/transactional"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// pass gives msg to a Subscription whose router answers with chain, and returns the answer that the subscriber gets. A nil chain is a router
// that has stopped.
func (s *scene) pass(msg *message.Message, chain func(*message.Message)) answer {
	s.t.Helper()
	subscription, err := transactional.NewSubscription(s.config, topic, nil, lostcontext.NewTracker(nil, watermill.NopLogger{}))
	require.NoError(s.t, err)
	out, stop := make(chan *message.Message), make(chan struct{})
	if chain == nil {
		close(stop)
	} else {
		go func() { chain(<-out) }()
	}
	subscription.Emit(msg, out, stop, s.t.Context().Done())
	select {
	case <-msg.Nacked():
		return nack
	case <-msg.Acked():
		return ack
	default:
		return "no answer"
	}
}

func TestASubscriptionNacksAMessageAfterItsRouterHasStopped(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.start(placed)
	require.Equal(testkit.Promise(t), nack, s.pass(record(t.Context(), "e1", "{}"), nil))
}

func TestASubscriptionNacksAMessageWhoseDeliveryEndsInAPause(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.start(placed)
	store, err := inboxstore.NewStore(s.db, inboxstore.Config{})
	require.NoError(t, err)
	require.NoError(t, store.Pause(t.Context(), consumerName, inbox.By{Actor: "ann", Reason: "a faulty handler"}, false))
	ending, end := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer end()
	require.Equal(testkit.Promise(t), nack, s.pass(record(ending, "e2", "{}"), nil))
}

// A PoisonQueue acknowledges the error of a handler whose context a shutdown has ended.
func TestASubscriptionTakesAnUnrecordedAckOnlyFromADeliveryThatWasNotInterrupted(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.start(placed)
	require.Equal(t, ack, s.pass(record(t.Context(), "e1", "{}"), func(msg *message.Message) { msg.Ack() }))

	ctx, shutDown := context.WithCancel(t.Context())
	require.Equal(testkit.Promise(t), nack, s.pass(record(ctx, "e2", "{}"), func(msg *message.Message) {
		shutDown()
		msg.Ack()
	}))
}

func TestASubscriptionNacksADroppedParkedEventThatItCannotGiveUp(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.park, s.err = delivery.Park{MaxRounds: 5, MinDelay: time.Millisecond}, errDeclined
	s.earlier(s.start(placed), record(t.Context(), "e1", "{}"))
	testkit.Exec(t, s.db, "alter table millrace.inbox add check (state <> 'dead')")

	require.Equal(testkit.Promise(t), nack, s.pass(s.nextRound(), func(msg *message.Message) { msg.Ack() }))
	require.Equal(t, "e1 parked", s.rows())
}

// A random UUID differs in each delivery of a record, so as an id it would duplicate the effect.
func TestASubscriptionKeepsTheDerivedIDOfAMessageWithARandomUUID(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.start(placed)
	idAtTheRouter := func(random bool) (id string) {
		msg := record(t.Context(), "a-uuid", "{}")
		place, _ := event.DeliveryFromContext(msg.Context())
		msg.Metadata[event.IDKey] = header.DeriveID(place, msg.Payload)
		if random {
			msg.Metadata[event.UUIDKey] = msg.UUID
		}
		s.pass(msg, func(msg *message.Message) {
			id = msg.Metadata[event.IDKey]
			msg.Nack()
		})
		return id
	}
	require.Equal(t, "a-uuid", idAtTheRouter(false))
	require.Contains(testkit.Promise(t), idAtTheRouter(true), "derived:")
}

func TestASubscriptionEmitsNothingDuringAnOutage(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.start(placed)
	away := testkit.Migrated(t)
	require.NoError(t, away.Close())
	s.config.Outage = delivery.NewOutage(away, t.Context().Done(), watermill.NopLogger{})
	s.config.Outage.Notice(inbox.ErrInfrastructure)
	subscription, err := transactional.NewSubscription(s.config, topic, nil, lostcontext.NewTracker(nil, watermill.NopLogger{}))
	require.NoError(t, err)
	ending, end := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer end()
	msg, out := record(ending, "e1", "{}"), make(chan *message.Message, 1)
	subscription.Emit(msg, out, nil, ending.Done())
	require.Empty(t, out)
	require.Equal(t, nack, answerTo(msg))
}
