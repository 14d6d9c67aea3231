package middleware

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/cenkalti/backoff/v5"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/guard"
)

// NoRetries turns Retry.MaxRetries off, and NoJitter turns Retry.Jitter off. Zero would select the default.
const (
	NoRetries = -1
	NoJitter  = -1
)

// Retry calls a failed handler again within the same delivery, after growing pauses with jitter. The zero value uses the
// defaults. Keep the sum of the pauses to seconds, because messages queued behind this one wait too. A pause ends early when the
// delivery's context ends, the subscriber closes, or another member waits for the partition (event.Stopping). The message is then
// delivered again.
//
// Each delivery counts its own attempts. An event that always fails gets 1+MaxRetries attempts from each process that receives it:
// with the defaults 4, and at most 20 if its partition moves through five replicas. Only the rounds of Park are shared.
//
// The kind of error decides what happens:
//   - A transient error is retried up to MaxRetries times, and then returned as a *RetryError.
//   - A permanent error is returned at once as a *RetryError.
//   - An infrastructure error has a separate budget of MaxRetries. It is then returned unchanged, so the message is delivered
//     again.
//   - inbox.ErrBlocked is not a failure and is returned at once.
type Retry struct {
	// MaxRetries is the number of retries after the first attempt. The default is 3. Use NoRetries for none.
	MaxRetries int
	// InitialInterval is the first pause. The default is 100 ms.
	InitialInterval time.Duration
	// MaxInterval is the longest pause before jitter. The default is 10 s.
	MaxInterval time.Duration
	// Multiplier is the factor from one pause to the next, at least 1. The default is 2.
	Multiplier float64
	// Jitter spreads a pause between (1-Jitter) and (1+Jitter) times its length. The default is 0.5, the limit is 1. Use NoJitter
	// for none.
	Jitter float64
	// OnRetryHook is called before each pause, from the message's goroutine, with the number of the retry that follows it.
	OnRetryHook func(retryNum int, delay time.Duration)
	// OnRetried is called on the message's goroutine before each retry. class describes the previous failure, as one of inbox's
	// Class constants.
	//
	// If either hook panics, the retry counts as failed. During an outage the panic is only logged, to standard error.
	OnRetried func(msg *message.Message, class string)
}

func (r *Retry) setDefaults() {
	r.MaxRetries = cmp.Or(r.MaxRetries, 3)
	r.InitialInterval = cmp.Or(r.InitialInterval, 100*time.Millisecond)
	r.MaxInterval = cmp.Or(r.MaxInterval, 10*time.Second)
	r.Multiplier = cmp.Or(r.Multiplier, 2)
	r.Jitter = cmp.Or(r.Jitter, 0.5)
}

// Validate returns an error that names every invalid field.
func (r Retry) Validate() error {
	r.setDefaults()
	var errs []error
	if r.MaxRetries < NoRetries {
		errs = append(errs, errors.New("MaxRetries is negative"))
	}
	if r.InitialInterval < 0 {
		errs = append(errs, errors.New("InitialInterval is negative"))
	}
	if r.MaxInterval < r.InitialInterval {
		errs = append(errs, errors.New("MaxInterval is shorter than InitialInterval"))
	}
	if r.Multiplier < 1 {
		errs = append(errs, errors.New("Multiplier is less than 1"))
	}
	if r.Jitter != NoJitter && (r.Jitter < 0 || r.Jitter > 1) {
		errs = append(errs, errors.New("Jitter is not between 0 and 1"))
	}
	return errors.Join(errs...)
}

// MaxTime returns the longest time for all attempts and pauses of one delivery, given the limit for one attempt. It does not
// include retries after outages. Keep inbox.SubscriberConfig.ClaimTime above the result.
func (r Retry) MaxTime(attempt time.Duration) time.Duration {
	r.setDefaults()
	total, pause := attempt, float64(r.InitialInterval)
	for range max(r.MaxRetries, 0) {
		total += attempt + time.Duration(min(pause, float64(r.MaxInterval))*(1+max(r.Jitter, 0)))
		pause *= r.Multiplier
	}
	return total
}

// Middleware is the router middleware. An invalid configuration fails every message, as an infrastructure error.
func (r Retry) Middleware(h message.HandlerFunc) message.HandlerFunc {
	if err := r.Validate(); err != nil {
		return misconfigured("Retry", err)
	}
	r.setDefaults()
	return func(msg *message.Message) ([]*message.Message, error) { return r.handle(h, msg) }
}

// RetryError is the error that Retry returns after the last failed attempt. It has the text of Last and unwraps to it.
type RetryError struct {
	// Attempts counts the failed attempts, without infrastructure errors.
	Attempts int
	First    error
	Last     error
}

func (e *RetryError) Error() string { return e.Last.Error() }

// Unwrap returns the last error.
func (e *RetryError) Unwrap() error { return e.Last }

func (r Retry) handle(h message.HandlerFunc, msg *message.Message) ([]*message.Message, error) {
	ctx := msg.Context()
	defer msg.SetContext(ctx)
	pause := backoff.ExponentialBackOff{
		InitialInterval: r.InitialInterval, MaxInterval: r.MaxInterval, Multiplier: r.Multiplier, RandomizationFactor: max(r.Jitter, 0),
	}
	limit := max(r.MaxRetries, 0)
	var first, hookErr error
	failures, outages := 0, 0
	for class := ""; ; {
		// Each attempt gets a fresh context, because inner middleware may leave a cancelled one on the message.
		msg.SetContext(context.WithValue(ctx, attemptKey{}, failures+1))
		if class != "" && r.OnRetried != nil {
			hookErr = cmp.Or(hookErr, beforeRetry(msg, class, "OnRetried", func() { r.OnRetried(msg, class) }))
		}
		var produced []*message.Message
		err := hookErr
		if hookErr = nil; err == nil {
			produced, err = traceAttempt(h, msg)
		}
		if err == nil || ctx.Err() != nil || errors.Is(err, inbox.ErrBlocked) {
			return produced, err
		}
		if inbox.IsInfrastructure(err) {
			outages++
			class = inbox.ClassInfrastructure
			if outages > limit {
				return nil, err
			}
		} else {
			failures++
			class = classify(err)
			if first == nil {
				first = err
			}
			if failures > limit || event.IsPermanent(err) {
				return nil, &RetryError{Attempts: failures, First: first, Last: err}
			}
		}

		delay := pause.NextBackOff()
		if r.OnRetryHook != nil {
			hookErr = beforeRetry(msg, class, "OnRetryHook", func() { r.OnRetryHook(failures+outages, delay) })
		}
		select {
		case <-ctx.Done():
			return nil, err
		case <-event.Stopping(ctx):
			return nil, fmt.Errorf("%w: %w", errStopping, err)
		case <-time.After(delay):
		}
	}
}

// beforeRetry calls a hook and returns its panic, except in an outage, which must never make a dead letter.
func beforeRetry(msg *message.Message, class, name string, hook func()) error {
	if class == inbox.ClassInfrastructure {
		guard.Hook(nil, name, logKeys(msg, ""), hook)
		return nil
	}
	return panicOf(name, hook)
}

// panicOf calls a hook that runs before the commit, and returns its panic as a *PanicError.
func panicOf(name string, hook func()) (err error) {
	defer func() {
		if value := recover(); value != nil {
			err = &PanicError{Value: name + ": " + guard.Text(value), Stack: debug.Stack()}
		}
	}()
	hook()
	return nil
}

// errStopping ends a delivery that was waiting when its subscriber began to stop. It is not a failure of the event.
var errStopping = fmt.Errorf("middleware: the subscriber is stopping: %w: %w", event.ErrNotAttempted, inbox.ErrInfrastructure)

type attemptKey struct{}

// attempt is the number of the attempt, 1 where Retry is not in use.
func attempt(ctx context.Context) int {
	n, _ := ctx.Value(attemptKey{}).(int)
	return max(n, 1)
}

// misconfigured fails every message with an infrastructure error, so no message becomes a dead letter.
func misconfigured(name string, err error) message.HandlerFunc {
	err = fmt.Errorf("middleware: %s: %w: %w", name, inbox.ErrInfrastructure, err)
	return func(*message.Message) ([]*message.Message, error) { return nil, err }
}
