package calls_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// do makes a step of the event a1 with External.
func (s *system) do(ctx context.Context, step string, result error) (string, error) {
	outcome, err := handlers.External{DB: s.db, Consumer: "billing", EventID: "a1"}.Do(ctx, step, func(context.Context, string) ([]byte, error) {
		return []byte("by External"), result
	})
	return string(outcome), err
}

// hurried has a near deadline, but does not end on a busy machine.
type hurried struct {
	context.Context //nolint:containedctx // it is a context
}

func (hurried) Deadline() (time.Time, bool) { return time.Now().Add(time.Second), true }

func TestExternalWaitsForTheOutcomeOfACall(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	p, entered, answers := slowProvider()
	first := s.start(handlers.ConsumerConfig{}, p.route()).deliver("a1", "ann")
	testkit.Receive(t, entered)
	config, arrived := arrivals()
	second := s.start(config, invoiced.On(func(ctx context.Context, tx *sql.Tx, i invoice) error {
		receipt, err := s.do(ctx, "charge", nil)
		if err != nil {
			return err
		}
		return book(ctx, tx, i, receipt)
	})).deliver("a1", "ann")
	testkit.Receive(t, arrived)
	_, err := s.do(hurried{t.Context()}, "charge", nil)
	require.ErrorIs(t, err, inbox.ErrInfrastructure, "a wait that is too long uses up no attempt")

	answers <- nil
	acked(t, first)
	acked(t, second)
	assert.Equal(testkit.Promise(t), []string{`"receipt a1"`}, testkit.Column[string](t, s.db, "select receipt from paid"))
}

func TestExternalWithLittleTimeOutlastsAnAbandonedLease(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	_, err := s.do(t.Context(), "charge", errDown)
	require.ErrorIs(t, err, errDown)
	testkit.Exec(t, s.db, "insert into millrace.inbox_call (consumer, event_id, holder, lease_until, deaths) values ('billing', 'a1', gen_random_uuid(), now(), 0)")
	require.Eventually(t, func() bool {
		outcome, _ := s.do(hurried{t.Context()}, "charge", nil)
		return outcome == "by External"
	}, time.Minute, time.Millisecond)
}

func TestExternalInsideACallDoesNotWaitForItsOwnLease(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	_, err := s.do(t.Context(), "reserve", errDown)
	require.ErrorIs(t, err, errDown)
	p := &provider{answer: func(ctx context.Context, _ invoice, _ int) error {
		_, err := s.do(ctx, "reserve", nil)
		return err
	}}
	acked(t, s.start(handlers.ConsumerConfig{}, p.route()).deliver("a1", "ann"))
	assert.Equal(t, []string{"a1"}, paid(t, s.db))
}

func anotherRoute() handlers.Route {
	return handlers.Event[invoice]{Topic: invoiced.Topic, Type: "cancelled"}.On(func(context.Context, *sql.Tx, invoice) error { return nil })
}

func TestACallWhosePartitionMovesToAProcessWithoutItsRouteEndsAsADeadLetter(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	p, entered, answers := slowProvider()
	ctx, lose := context.WithCancel(t.Context())
	former := s.start(handlers.ConsumerConfig{}, p.route())
	former.deliverUntil(ctx)
	testkit.Receive(t, entered)
	lose()
	answers <- nil
	former.stop()
	acked(t, s.start(handlers.ConsumerConfig{}, anotherRoute()).deliver("a1", "ann"))
	testkit.Exec(t, s.db, "delete from millrace.inbox_process where 'invoiced' = any(types)")
	s.await("millrace.inbox where state = 'parked'", 0)
	assert.Equal(testkit.Promise(t), 1, s.count("millrace.inbox where state = 'dead' and payload is not null and last_error like '%no longer has a route%'"))
}

func TestACallOfMiddlewarePreventsNoSkip(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	audit := func(next message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			if _, err := s.do(msg.Context(), "audit", nil); err != nil {
				return nil, err
			}
			return next(msg)
		}
	}
	acked(t, s.start(with(audit), anotherRoute()).deliver("a1", "ann"))
	assert.Equal(t, 1, s.count("millrace.inbox where skip = 'open'"))
}
