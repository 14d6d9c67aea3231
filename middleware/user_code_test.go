package middleware_test

import (
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/outbox"
)

type wrappingError struct{ cause error }

func (e *wrappingError) Error() string { return "rule" }
func (e *wrappingError) Unwrap() error { return e.cause }

type unprintableError struct{}

func (e unprintableError) Error() string { panic(e) }

func TestABrokenErrorIsAFailedAttemptInEveryChain(t *testing.T) {
	cycle := &wrappingError{}
	cycle.cause = cycle
	for name, broken := range map[string]error{"nil pointer": (*wrappingError)(nil), "cycle": cycle, "unprintable": unprintableError{}} {
		returns := func(*message.Message) ([]*message.Message, error) { return nil, broken }
		for place, h := range map[string]message.HandlerFunc{
			"DeadLetter": returns,
			"Drain":      middleware.Drain(returns),
			"Trace":      middleware.Trace{Tracer: panickingTracer{}}.Middleware(returns),
			"Retry":      middleware.Retry{InitialInterval: time.Nanosecond}.Middleware(returns),
			"Timeout":    middleware.Timeout(0)(returns),
			"panic":      middleware.Recoverer(func(*message.Message) ([]*message.Message, error) { panic(broken) }),
		} {
			records := &recorder{}
			_, err := middleware.DeadLetter{Publisher: records, Consumer: "billing"}.Middleware(h)(event.New("x", nil))
			require.NoError(t, err, "%s in %s", name, place)
			require.Len(t, records.messages, 1)
			require.Contains(t, records.messages[0].Metadata[middleware.ReasonPoisonedKey], "middleware_test.", "the type is named")
		}
	}
}

// A handler gets these errors if it calls an inbox itself. They say nothing about the event that it handles.
func TestAnotherEventsVerdictIsAFailureOfTheHandler(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for _, verdict := range []error{inbox.ErrBlocked, event.Permanent(inbox.ErrPayloadMismatch)} {
		handler := middleware.Dedup{DB: r.db, Consumer: "billing"}.Middleware(func(*message.Message) ([]*message.Message, error) { return nil, verdict })
		msg := event.New("x", nil)
		_, err := middleware.DeadLetter{DB: r.db, Consumer: "billing"}.Middleware(handler)(msg)
		require.NoError(t, err)
		require.Equal(t, 1, r.count("select count(*) from millrace.inbox where state = 'dead' and event_id = $1", msg.UUID), verdict)
	}
}

// panickingTracer panics at the start of one kind of step, and at the end of another.
type panickingTracer struct{ start, end event.StepKind }

func (p panickingTracer) StartStep(step event.Step, _ *message.Message) func(event.StepResult) {
	if step.Kind == p.start {
		panic("no span")
	}
	return func(event.StepResult) {
		if step.Kind == p.end {
			panic("no span")
		}
	}
}

func TestAPanicAfterTheCommitIsLoggedAndChangesNothing(t *testing.T) {
	t.Parallel()
	r, logger := newRig(t), &testkit.Log{}
	hook := func(*message.Message) { panic("no metric") }
	handle := middleware.DeadLetter{
		DB: r.db, Consumer: "billing", Logger: logger, OnDisposed: func(msg *message.Message, _ inbox.Disposition) { hook(msg) },
	}.Middleware(middleware.Dedup{
		DB: r.db, Consumer: "billing", Logger: logger, OnApplied: hook, OnDuplicate: hook, OnMismatched: hook,
	}.Middleware(withoutEvents(write)))
	for _, payload := range []string{"a", "a", "b"} {
		_, err := handle(event.New("x", []byte(payload), event.WithID("e-1")))
		require.NoError(t, err)
	}
	require.Equal(t, 1, r.effects())
	require.Equal(t, inbox.ClassPermanent, r.dead()[0].ErrorClass)
	for _, name := range []string{"OnApplied", "OnDuplicate", "OnMismatched", "OnDisposed"} {
		require.Contains(t, logger.Errors(""), "A hook panicked and is ignored: "+name+" panicked: no metric")
	}
}

func TestAPanicOfATracerOutsideAnAttemptIsLoggedAndChangesNothing(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for n, tracer := range []panickingTracer{
		{start: event.StepDeliver}, {end: event.StepDeliver}, {end: event.StepAttempt}, {start: event.StepWrite}, {end: event.StepWrite},
	} {
		logger := &testkit.Log{}
		publisher, err := outbox.NewContextPublisher(outbox.PublisherConfig{Tracer: tracer}, logger)
		require.NoError(t, err)
		_, err = middleware.Trace{Tracer: tracer, Logger: logger}.Middleware(middleware.Retry{}.Middleware(
			middleware.Dedup{DB: r.db, Consumer: "billing", Outbox: publisher, OutboxTopic: "invoices"}.Middleware(
				func(*message.Message) ([]*message.Message, error) {
					return []*message.Message{event.New("x", nil)}, nil
				})))(event.New("x", nil))
		require.NoError(t, err)
		require.Len(t, r.published(), n+1)
		require.Equal(t, []string{"A hook panicked and is ignored: Tracer panicked: no span"}, logger.Errors(""))
	}
}

func TestAPanicBeforeAnAttemptFailsThatAttempt(t *testing.T) {
	retry := middleware.Retry{InitialInterval: time.Nanosecond}
	retried, paused := retry, retry
	retried.OnRetried = func(*message.Message, string) { panic("no metric") }
	paused.OnRetryHook = func(n int, _ time.Duration) {
		if n == 1 {
			panic("no metric")
		}
	}
	calls := 0
	for want, h := range map[string]message.HandlerFunc{
		"handler panicked: OnRetried: no metric": retried.Middleware(fails(9, errFailed, new(int))),
		"handler failed":                         paused.Middleware(fails(9, errFailed, &calls)),
		"handler panicked: Tracer: no span": middleware.Trace{Tracer: panickingTracer{start: event.StepAttempt}}.Middleware(
			retry.Middleware(fails(0, nil, new(int)))),
	} {
		_, err := h(event.New("x", nil))
		var last *middleware.RetryError
		require.ErrorAs(t, err, &last)
		require.Equal(t, 4, last.Attempts)
		require.EqualError(t, err, want)
	}
	require.Equal(t, 3, calls)

	logged := standardError(t, func() {
		_, err := retried.Middleware(fails(2, inbox.ErrInfrastructure, new(int)))(event.New("x", nil))
		require.NoError(t, err, "an outage uses up no attempts")
	})
	require.Equal(t, 2, strings.Count(logged, "OnRetried panicked"))
}
