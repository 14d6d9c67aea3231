package calls_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/erasure"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/router"
)

// deliverUntil delivers the event a1 with a context that ends as at the loss of a partition.
func (p *process) deliverUntil(ctx context.Context) *message.Message {
	msg := messageOf("a1", "ann")
	msg.SetContext(ctx)
	p.messages <- msg
	return msg
}

// arrivals returns settings whose middleware reports each transaction that reaches the route.
func arrivals() (handlers.ConsumerConfig, chan struct{}) {
	arrived := make(chan struct{}, 100)
	return handlers.ConsumerConfig{Middleware: []message.HandlerMiddleware{func(next message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			arrived <- struct{}{}
			return next(msg)
		}
	}}}, arrived
}

func TestCallOutlastsItsPartition(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	p, entered, answers := slowProvider()
	ctx, lose := context.WithCancel(t.Context())
	config, arrived := arrivals()
	former := s.start(config, p.route()).deliverUntil(ctx)
	testkit.Receive(t, entered)
	lose()
	next := s.start(handlers.ConsumerConfig{}, p.route()).deliver("a1", "ann")
	s.await(waiting, 1)
	answers <- nil
	testkit.Await(t, former.Nacked(), time.Minute, "the former holder did not nack")
	acked(t, next)
	assert.Len(t, arrived, 1, "the former holder began a second transaction")
	assert.Len(t, p.seen(), 1)
	assert.Equal(testkit.Promise(t), []string{"a1"}, paid(t, s.db))
}

func TestOutcomeIsKeptIfAFailoverLosesTheCallsBeginning(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	p, entered, answers := slowProvider()
	msg := s.start(handlers.ConsumerConfig{}, p.route()).deliver("a1", "ann")
	testkit.Receive(t, entered)
	testkit.Exec(t, s.db, "delete from millrace.external_effect")
	answers <- nil
	acked(t, msg)
	assert.Len(t, p.seen(), 1)
	assert.Equal(testkit.Promise(t), []string{"a1"}, paid(t, s.db))
}

func TestCloseTimeoutCancelsTheCallOfACopiedMessage(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	s.closeTimeout = 50 * time.Millisecond
	s.prepare = func(r *router.Router) {
		r.Router().AddMiddleware(func(next message.HandlerFunc) message.HandlerFunc {
			return func(msg *message.Message) ([]*message.Message, error) { return next(msg.Copy()) }
		})
	}
	entered, ended := make(chan struct{}, 1), make(chan struct{}, 1)
	process := s.start(handlers.ConsumerConfig{HandlerTimeout: time.Hour}, (&provider{answer: func(ctx context.Context, _ invoice, _ int) error {
		entered <- struct{}{}
		<-ctx.Done()
		ended <- struct{}{}
		return ctx.Err()
	}}).route())
	process.deliver("a1", "ann")
	testkit.Receive(t, entered)
	process.stop()
	testkit.Receive(t, ended)
}

func TestCloseTimeoutAndADeadlineCancelACall(t *testing.T) {
	t.Parallel()
	for _, want := range []error{context.Canceled, context.DeadlineExceeded} {
		s := newSystem(t)
		s.closeTimeout = 50 * time.Millisecond
		entered, ended := make(chan struct{}, 1), make(chan error, 1)
		process := s.start(handlers.ConsumerConfig{HandlerTimeout: time.Hour}, (&provider{answer: func(ctx context.Context, _ invoice, _ int) error {
			entered <- struct{}{}
			if deadline, _ := ctx.Deadline(); time.Until(deadline) < 30*time.Minute {
				ended <- context.DeadlineExceeded
				return nil
			}
			<-ctx.Done()
			ended <- ctx.Err()
			return ctx.Err()
		}}).route())
		ctx, lose := context.WithTimeout(t.Context(), map[error]time.Duration{context.Canceled: 2 * time.Hour, context.DeadlineExceeded: 10 * time.Minute}[want])
		process.deliverUntil(ctx)
		testkit.Receive(t, entered)
		lose()
		process.stop()
		assert.Equal(t, want, testkit.Receive(t, ended))
	}
}

func TestLeaseThatHasRunOutStaysWithItsHolder(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		holder      string
		sameProcess bool
	}{
		"another process waits for a renewal":   {holder: "holder"},
		"the own process waits without a lease": {holder: "null", sameProcess: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSystem(t)
			p, entered, answers := slowProvider()
			process, other := s.start(handlers.ConsumerConfig{}, p.route()), s.start(handlers.ConsumerConfig{}, p.route())
			first := process.deliver("a1", "ann")
			testkit.Receive(t, entered)
			testkit.Exec(t, s.db, "update millrace.inbox_call set lease_until = millrace.clock() - interval '1 minute', holder = "+c.holder)
			if c.sameProcess {
				other = process
			}
			second := other.deliver("a1", "ann")
			s.await(waiting, 1)
			answers <- nil
			acked(t, first)
			acked(t, second)
			assert.Len(t, p.seen(), 1)
			assert.Equal(testkit.Promise(t), []string{"a1"}, paid(t, s.db))
		})
	}
}

func TestErasureFindsOutcomesWithoutTheirEvents(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	mailed := invoiced
	mailed.Type = "mailed"
	process := s.start(handlers.ConsumerConfig{}, (&provider{}).route(), mailed.On(func(ctx context.Context, _ *sql.Tx, _ invoice) error {
		_, err := handlers.External{DB: s.db}.Do(ctx, "mail", func(context.Context, string) ([]byte, error) { return []byte("Elm Street"), nil })
		return err
	}))
	for _, e := range [][3]string{{"a1", "ann", invoiced.Type}, {"a2", "ann", mailed.Type}, {"b1", "bob", invoiced.Type}} {
		msg := messageOf(e[0], e[1])
		msg.Metadata[event.AggregateTypeKey], msg.Metadata[event.AggregateIDKey], msg.Metadata[event.TypeKey] = "customer", e[1], e[2]
		process.messages <- msg
		acked(t, msg)
	}
	testkit.Exec(t, s.db, "delete from millrace.inbox")
	eraser := testkit.Open(t, "pgx", testkit.As(t, s.owner, migrations.Erasure))
	report, err := erasure.Erase(t.Context(), eraser, erasure.Request{AggregateType: "customer", AggregateID: "ann"}, operator)
	require.NoError(t, err)
	assert.Equal(t, []string{"a1", "a2"}, report.EventIDs)
	assert.Equal(t, []string{"b1"}, testkit.Column[string](t, s.db, "select event_id from millrace.external_effect where outcome is not null"))
}
