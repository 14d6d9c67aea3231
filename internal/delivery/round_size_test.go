package delivery_test

import (
	"errors"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	stock "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

var errUnavailable = errors.New("unavailable")

// rounds gives parked events their rounds, one at a time. A full round has four attempts.
type rounds struct {
	*scene
	chain  message.HandlerFunc
	isLate bool // the first attempt of each round outlasts its context
}

func newRounds(t *testing.T, park middleware.Park, inner ...message.HandlerMiddleware) *rounds {
	r := &rounds{scene: newScene(t)}
	r.chain = func(msg *message.Message) ([]*message.Message, error) {
		if r.attempts++; r.isLate && r.attempts == 1 {
			<-msg.Context().Done()
		}
		return nil, r.err
	}
	for _, wrap := range append(inner,
		middleware.Dedup{DB: r.db, Consumer: consumerName, Logger: watermill.NopLogger{}}.Middleware,
		middleware.Retry{InitialInterval: time.Microsecond}.Middleware,
		middleware.DeadLetter{DB: r.db, Consumer: consumerName, Park: park, Logger: watermill.NopLogger{}}.Middleware,
	) {
		r.chain = wrap(r.chain)
	}
	return r
}

// run returns the attempts of one delivery. It leaves no event due.
func (r *rounds) run(msg *message.Message, result error) int {
	r.t.Helper()
	r.attempts, r.err = 0, result
	_, err := r.chain(msg)
	require.NoError(r.t, err)
	msg.Ack()
	testkit.Exec(r.t, r.db, "update millrace.inbox set due_at = now() + interval '1 hour' where state = 'parked'")
	return r.attempts
}

func (r *rounds) first(id string, result error) int {
	r.t.Helper()
	msg := record(r.t.Context(), id, "{}")
	msg.SetContext(event.ContextWithDelivery(r.t.Context(), event.Delivery{Topic: topic, Key: []byte(id)}))
	return r.run(msg, result)
}

func (r *rounds) next(id string, result error) int {
	r.t.Helper()
	testkit.Exec(r.t, r.db, "update millrace.inbox set due_at = now() where event_id = $1", id)
	subscriber, err := inbox.NewSubscriber(r.db, inbox.SubscriberConfig{Consumer: consumerName, PollInterval: 10 * time.Millisecond}, nil)
	require.NoError(r.t, err)
	defer subscriber.Close()
	messages, err := subscriber.Subscribe(r.t.Context(), topic)
	require.NoError(r.t, err)
	return r.run(testkit.Receive(r.t, messages), result)
}

func TestAParkedEventRunsOnceInARoundUntilOneWithItsErrorSucceeds(t *testing.T) {
	t.Parallel()
	r, errHopeless := newRounds(t, middleware.Park{For: time.Hour}), errors.New("the name is too long")
	for id, err := range map[string]error{"hopeless": errHopeless, "flaky": errUnavailable, "lucky": errUnavailable, "other": errors.New("busy")} {
		require.Equal(t, 4, r.first(id, err))
	}
	require.Equal(t, 1, r.next("flaky", errUnavailable))
	require.Equal(t, 1, r.next("hopeless", errHopeless))
	r.next("lucky", nil)
	r.next("other", nil)
	require.Equal(t, 4, r.next("flaky", errUnavailable))
	require.Equal(t, 1, r.next("hopeless", errHopeless))
}

func TestARoundHasAllAttemptsIfItsErrorIsNew(t *testing.T) {
	t.Parallel()
	r := newRounds(t, middleware.Park{For: time.Hour})
	r.first("e1", errUnavailable)
	require.Equal(t, 4, r.next("e1", errors.New("request 17 has met a stale connection")))
	require.Equal(t, 1, r.next("e1", errors.New("request 18 has met a stale connection")))
}

func TestCountedRoundsAndOwnDelaysKeepAllAttempts(t *testing.T) {
	t.Parallel()
	for _, park := range []middleware.Park{{MaxRounds: 3}, {For: time.Hour, MaxDelay: time.Hour}} {
		r := newRounds(t, park)
		r.first("e1", errUnavailable)
		require.Equal(t, 4, r.next("e1", errUnavailable))
	}
}

func TestTheRoundAfterAWaitOrAReplayHasAllAttempts(t *testing.T) {
	t.Parallel()
	r := newRounds(t, middleware.Park{For: time.Hour})
	r.first("e1", event.RetryAfter(errUnavailable, time.Minute))
	require.Equal(t, 4, r.next("e1", errUnavailable))
	testkit.Exec(t, r.db, "update millrace.inbox set deaths = 1, replays = 1, rounds = 0")
	require.Equal(t, 4, r.next("e1", errUnavailable))
	require.Equal(t, 1, r.next("e1", errUnavailable))
}

func TestOneLateSuccessOfAParkedEventMakesNoDeadLetter(t *testing.T) {
	t.Parallel()
	r := newRounds(t, middleware.Park{For: time.Hour}, stock.Timeout(300*time.Millisecond))
	r.first("e1", errUnavailable)
	r.isLate = true
	r.next("e1", nil)
	require.Equal(testkit.Promise(t), "e1 done", r.rows())
}
