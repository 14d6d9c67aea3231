package middleware_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"runtime"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/middleware"
)

func fails(n int, err error, calls *int) message.HandlerFunc {
	return func(*message.Message) ([]*message.Message, error) {
		if *calls++; *calls <= n {
			return nil, err
		}
		return nil, nil
	}
}

func TestRetryKeepsFirstAndLastError(t *testing.T) {
	calls := 0
	_, err := middleware.Retry{MaxRetries: 2, InitialInterval: time.Nanosecond}.Middleware(
		func(*message.Message) ([]*message.Message, error) {
			calls++
			return nil, fmt.Errorf("attempt %d", calls)
		},
	)(message.NewMessage("", nil))
	var retried *middleware.RetryError
	require.ErrorAs(t, err, &retried)
	require.Equal(t, 3, retried.Attempts)
	require.EqualError(t, retried.First, "attempt 1")
	require.EqualError(t, err, "attempt 3")
}

func TestRetriesAreOffWhereSaid(t *testing.T) {
	calls := 0
	_, err := middleware.Retry{MaxRetries: middleware.NoRetries}.Middleware(fails(9, errFailed, &calls))(message.NewMessage("", nil))
	require.ErrorIs(t, err, errFailed)
	require.Equal(t, 1, calls)
}

func TestAPermanentErrorIsNotRetried(t *testing.T) {
	calls := 0
	_, err := middleware.Retry{}.Middleware(fails(9, event.Permanent(errFailed), &calls))(message.NewMessage("", nil))
	require.True(t, event.IsPermanent(err))
	require.Equal(t, 1, calls)
}

func TestAnOutageSpendsNoAttempt(t *testing.T) {
	outage := &net.OpError{Op: "read", Err: errors.New("reset")}
	calls := 0
	handle := middleware.Retry{InitialInterval: time.Nanosecond}.Middleware(func(*message.Message) ([]*message.Message, error) {
		if calls++; calls <= 3 {
			return nil, outage
		}
		return nil, errFailed
	})
	_, err := handle(message.NewMessage("", nil))
	var retried *middleware.RetryError
	require.ErrorAs(t, err, &retried)
	require.Equal(t, 4, retried.Attempts)
	require.Equal(t, 7, calls)

	calls = 0
	_, err = middleware.Retry{InitialInterval: time.Nanosecond}.Middleware(fails(99, outage, &calls))(message.NewMessage("", nil))
	require.Equal(t, outage, err, "given back for another delivery")
	require.Equal(t, 4, calls)
}

func TestEachRetryIsToldOfWithTheClassOfTheFailureBeforeIt(t *testing.T) {
	failures := []error{
		errFailed, &net.OpError{Op: "read", Err: errors.New("reset")}, &delivery.PanicError{Value: "x"}, middleware.ErrTimeout, event.Permanent(errFailed),
	}
	attempts := 0
	var told []string
	_, err := middleware.Retry{
		InitialInterval: time.Nanosecond,
		OnRetried:       func(msg *message.Message, class string) { told = append(told, fmt.Sprint(msg.UUID, attempts, class)) },
	}.Middleware(func(*message.Message) ([]*message.Message, error) {
		attempts++
		return nil, failures[attempts-1]
	})(message.NewMessage("m", nil))
	require.ErrorIs(t, err, errFailed)
	require.Equal(t, []string{"m1transient", "m2infrastructure", "m3panic", "m4timeout"}, told, "the last one is not tried again")
}

// A shutdown ends the pause: there is no attempt behind it, so none to count.
func TestAPauseThatIsCutShortIsNoRetry(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	msg := message.NewMessage("", nil)
	msg.SetContext(ctx)
	calls := 0
	_, err := middleware.Retry{
		InitialInterval: time.Hour, MaxInterval: time.Hour, OnRetryHook: func(int, time.Duration) { cancel() },
		OnRetried: func(*message.Message, string) { t.Error("counted") },
	}.Middleware(fails(9, errFailed, &calls))(msg)
	require.ErrorIs(t, err, errFailed)
	require.Equal(t, 1, calls)
}

func TestPausesGrowToTheirLimit(t *testing.T) {
	var pauses []time.Duration
	calls := 0
	_, _ = middleware.Retry{
		MaxRetries: 4, InitialInterval: time.Microsecond, MaxInterval: 3 * time.Microsecond, Jitter: middleware.NoJitter,
		OnRetryHook: func(_ int, delay time.Duration) { pauses = append(pauses, delay) },
	}.Middleware(fails(9, errFailed, &calls))(message.NewMessage("", nil))
	us := time.Microsecond
	require.Equal(t, []time.Duration{us, 2 * us, 3 * us, 3 * us}, pauses)
}

func TestEachAttemptHasItsFullTime(t *testing.T) {
	msg := message.NewMessage("", nil)
	calls := 0
	handle := middleware.Retry{InitialInterval: time.Nanosecond}.Middleware(middleware.Timeout(50 * time.Millisecond)(
		func(msg *message.Message) ([]*message.Message, error) {
			if calls++; calls == 1 {
				<-msg.Context().Done()
				return nil, event.Permanent(msg.Context().Err())
			}
			return nil, msg.Context().Err()
		}))
	_, err := handle(msg)
	require.NoError(t, err, "running out of time is transient, whatever the handler calls it")
	require.Equal(t, 2, calls)
	require.NoError(t, msg.Context().Err())
}

func TestRecovererSurvivesEveryWayOfNotReturning(t *testing.T) {
	for name, misbehave := range map[string]func(){
		"error": func() { panic(errFailed) }, "string": func() { panic("text") }, "nil": func() { panic(nil) }, "Goexit": runtime.Goexit, //nolint:govet // on purpose
	} {
		t.Run(name, func(t *testing.T) {
			produced, err := middleware.Recoverer(func(msg *message.Message) ([]*message.Message, error) {
				misbehave()
				return []*message.Message{msg}, nil
			})(message.NewMessage("", nil))
			var panicked *delivery.PanicError
			require.ErrorAs(t, err, &panicked)
			require.Contains(t, string(panicked.Stack), "attempt_test.go")
			require.Nil(t, produced)
		})
	}
	produced, err := middleware.Recoverer(func(msg *message.Message) ([]*message.Message, error) {
		return []*message.Message{msg}, nil
	})(message.NewMessage("", nil))
	require.NoError(t, err)
	require.Len(t, produced, 1)
}

func TestInvalidConfigurationsNameEveryField(t *testing.T) {
	err := middleware.Retry{MaxRetries: -2, InitialInterval: -1, Multiplier: 0.5, Jitter: 2}.Validate()
	for _, field := range []string{"MaxRetries", "InitialInterval", "Multiplier", "Jitter"} {
		require.ErrorContains(t, err, field)
	}
	err = middleware.Dedup{HandlerTimeout: -1, IdleTimeout: -1, LockTimeout: -1, OutboxTopic: "a b"}.Validate()
	for _, field := range []string{"DB", "HandlerTimeout", "IdleTimeout", "LockTimeout", "a b"} {
		require.ErrorContains(t, err, field)
	}
	require.ErrorContains(t, middleware.DeadLetter{MaxBytes: -1}.Validate(), "MaxBytes")
	_, err = middleware.Retry{Multiplier: -1}.Middleware(nil)(message.NewMessageWithContext(context.Background(), "", nil))
	require.True(t, inbox.IsInfrastructure(err))
}
