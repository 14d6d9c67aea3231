package delivery_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/base/stopsignal"
	"github.com/millrace-go/millrace/internal/consumer/external"
	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/consumer/repetition"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

var errDeclined = errors.New("declined")

// ending is all that a delivery leaves behind.
type ending struct {
	answer   answer
	rows     string
	hooks    []string
	attempts int
	effects  int
	blocks   bool // the key is blocked
}

// Each case is a row of the table in settle.go, in the same order.
func TestEveryWayInWhichADeliveryEnds(t *testing.T) {
	const suspect = "the event has crashed MaxCrashes processes"
	t.Cleanup(repetition.SetPatience(0)) // a doubtful error is a lasting failure at once
	rounds := delivery.Park{MaxRounds: 1, MinDelay: time.Millisecond, MaxDelay: time.Millisecond}
	first := func(s *scene) *message.Message { return record(s.t.Context(), "e1", "{}") }
	failing := func(park delivery.Park, err error) func(*scene) answer {
		return func(s *scene) answer {
			s.park, s.err = park, err
			return answerOf(s.start(placed), first(s))
		}
	}
	parked := func(s *scene) *delivery.Consumer {
		s.park, s.err = rounds, errDeclined
		consumer := s.start(placed)
		s.earlier(consumer, first(s))
		return consumer
	}

	for _, c := range []struct {
		name string
		play func(*scene) answer
		want ending
	}{
		{
			suspect,
			func(s *scene) answer {
				testkit.Exec(s.t, s.db, "insert into millrace.inbox_suspect (consumer, event_id, crashes) values ($1, 'e1', 7)", consumerName)
				return answerOf(s.start(placed), first(s))
			},
			ending{answer: ack, rows: "e1 dead", hooks: []string{"OnDisposed dead"}},
		},
		{
			"the effect has committed",
			failing(delivery.Park{}, nil),
			ending{answer: ack, rows: "e1 done", hooks: []string{"OnApplied"}, attempts: 1, effects: 1},
		},
		{
			"no route is left for an attempted event",
			func(s *scene) answer {
				parked(s)
				testkit.Exec(s.t, s.db, "delete from millrace.inbox_process")
				return answerOf(s.start("cancelled"), s.nextRound())
			},
			ending{answer: ack, rows: "e1 dead", hooks: []string{"OnDisposed dead"}},
		},
		{
			"no live process has a route for the event",
			func(s *scene) answer { return answerOf(s.start("cancelled"), first(s)) },
			ending{answer: ack, rows: "e1 skipped", hooks: []string{"OnApplied"}},
		},
		{
			"the inbox has this id and payload already",
			func(s *scene) answer {
				consumer := s.start(placed)
				s.earlier(consumer, first(s))
				return answerOf(consumer, first(s))
			},
			ending{answer: ack, rows: "e1 done", hooks: []string{"OnDuplicate"}, effects: 1},
		},
		{
			"a misplaced PoisonQueue has taken the event",
			func(s *scene) answer {
				poison := gochannel.NewGoChannel(gochannel.Config{}, watermill.NopLogger{})
				defer func() { assert.NoError(s.t, poison.Close()) }()
				var err error
				s.wrap, err = middleware.PoisonQueue(poison, "poison")
				require.NoError(s.t, err)
				return failing(delivery.Park{}, errDeclined)(s)
			},
			ending{answer: ack, attempts: 1},
		},
		{
			"the handler has nacked and returned nil",
			func(s *scene) answer {
				s.wrap = func(h message.HandlerFunc) message.HandlerFunc {
					return func(msg *message.Message) ([]*message.Message, error) {
						defer msg.Nack()
						return h(msg)
					}
				}
				return answerOf(s.start(placed), first(s))
			},
			ending{answer: nack, attempts: 1},
		},
		{
			"the delivery's context has ended",
			func(s *scene) answer {
				ctx, cancel := context.WithCancel(s.t.Context())
				defer cancel()
				s.wrap = func(h message.HandlerFunc) message.HandlerFunc {
					return func(msg *message.Message) ([]*message.Message, error) {
						defer cancel()
						return h(msg)
					}
				}
				s.err = event.Permanent(errDeclined)
				return answerOf(s.start(placed), record(ctx, "e1", "{}"))
			},
			ending{answer: nack, attempts: 1},
		},
		{
			"only another process knows its type",
			func(s *scene) answer {
				s.start(placed)
				return answerOf(s.start("cancelled"), first(s))
			},
			ending{answer: ack, rows: "e1 parked", hooks: []string{"OnDisposed parked"}, blocks: true},
		},
		{
			"an event of its key is parked",
			func(s *scene) answer { return answerOf(parked(s), record(s.t.Context(), "e2", "{}")) },
			ending{answer: ack, rows: "e1 parked, e2 blocked", hooks: []string{"OnDisposed blocked"}, blocks: true},
		},
		{
			"the subscriber stops while the event waits",
			func(s *scene) answer {
				s.start(placed)
				s.config.Permits = make(delivery.Permits, 1)
				s.config.Permits <- struct{}{}
				consumer, err := delivery.NewConsumer(s.config, s.config.Routes.Handle, false)
				require.NoError(s.t, err)
				stopping := make(chan struct{})
				close(stopping)
				return answerOf(consumer, record(stopsignal.With(s.t.Context(), stopping), "e1", "{}"))
			},
			ending{answer: nack},
		},
		{
			"a doubtful error lasts",
			failing(delivery.Park{}, failure.Doubt.Explain(fmt.Errorf("%w: deadlock", inbox.ErrInfrastructure))),
			ending{answer: ack, rows: "e1 parked", hooks: []string{"OnDisposed parked"}, attempts: 2, blocks: true},
		},
		{
			"any other infrastructure error",
			failing(rounds, inbox.ErrInfrastructure),
			ending{answer: again, attempts: 2},
		},
		{
			"the inbox has this id with another payload",
			func(s *scene) answer {
				consumer := s.start(placed)
				s.earlier(consumer, first(s))
				return answerOf(consumer, record(s.t.Context(), "e1", `{"total":1}`))
			},
			ending{answer: ack, rows: "e1 done, mismatch dead", hooks: []string{"OnMismatched", "OnDisposed dead"}, effects: 1},
		},
		{
			"a permanent error",
			failing(rounds, event.Permanent(errDeclined)),
			ending{answer: ack, rows: "e1 dead", hooks: []string{"OnDisposed dead"}, attempts: 1},
		},
		{
			"a call's next round could outlast its key",
			func(s *scene) answer {
				s.calls = &delivery.CallConfig{Running: new(external.Running), LimitByTime: true, KeyLifetime: time.Hour}
				return failing(delivery.Park{}, event.RetryAfter(errDeclined, 2*time.Hour))(s)
			},
			ending{answer: ack, rows: "e1 dead", hooks: []string{"OnDisposed dead"}, attempts: 1},
		},
		{
			"RetryAfter, and a round is left",
			func(s *scene) answer {
				answered := failing(delivery.Park{}, event.RetryAfter(errDeclined, time.Hour))(s)
				wait := testkit.Scan[float64](s.t, s.db, "select extract(epoch from due_at - millrace.clock()) from millrace.inbox")
				assert.InDelta(s.t, time.Hour.Seconds(), wait, 60)
				return answered
			},
			ending{answer: ack, rows: "e1 parked", hooks: []string{"OnDisposed parked"}, attempts: 1, blocks: true},
		},
		{
			"a transient error, and Park has a round left",
			failing(rounds, errDeclined),
			ending{answer: ack, rows: "e1 parked", hooks: []string{"OnDisposed parked"}, attempts: 2, blocks: true},
		},
		{
			"a transient error, and no round is left",
			func(s *scene) answer {
				consumer := parked(s)
				s.err = errDeclined
				return answerOf(consumer, s.nextRound())
			},
			ending{answer: ack, rows: "e1 dead", hooks: []string{"OnDisposed dead"}, attempts: 2},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			if c.name != suspect { // a suspect stops all handlers of the process
				t.Parallel()
			}
			s := newScene(t)
			answered := c.play(s)
			assert.Equal(t, c.want, ending{
				answer: answered, rows: s.rows(), hooks: s.hooks, attempts: s.attempts,
				effects: testkit.Scan[int](t, s.db, "select count(*) from effect"),
				blocks:  testkit.Scan[bool](t, s.db, "select exists (select from millrace.inbox_key)"),
			})
		})
	}
}
