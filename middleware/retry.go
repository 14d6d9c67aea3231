package middleware

import (
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/base/finite"
	"github.com/millrace-go/millrace/internal/delivery"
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
// Each delivery counts its own attempts. An event that always fails gets 1+MaxRetries attempts from each process that receives it: with
// the defaults 4, and at most 20 if its partition moves through five replicas. Only the rounds of [Park] are counted across processes.
//
// The kind of error decides what happens:
//   - A transient error is retried up to MaxRetries times, and then returned as a *RetryError. A round of [Park] can have fewer attempts.
//   - A permanent error is returned at once as a *RetryError.
//   - An error of event.RetryAfter is returned at once too, if a DeadLetter with DB stands before Retry. Otherwise it is transient.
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

func (r Retry) step() delivery.Retry { return delivery.Retry(r).WithDefaults() }

// Validate returns an error that names every invalid field.
func (r Retry) Validate() error {
	r = Retry(r.step())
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
// include retries after outages. Keep inbox.SubscriberConfig.ClaimTime above the result, which is at most ten years.
func (r Retry) MaxTime(attempt time.Duration) time.Duration {
	r = Retry(r.step())
	retries, first, longest := float64(max(r.MaxRetries, 0)), float64(r.InitialInterval), float64(r.MaxInterval)
	pauses := retries * min(first, longest)
	if r.Multiplier > 1 && first < longest { // the pauses are a geometric series until they reach MaxInterval
		growing := min(retries, math.Ceil(math.Log(longest/first)/math.Log(r.Multiplier)))
		pauses = first*(math.Pow(r.Multiplier, growing)-1)/(r.Multiplier-1) + (retries-growing)*longest
	}
	total := (1+retries)*float64(attempt) + pauses*(1+max(r.Jitter, 0))
	if total < float64(finite.Time) {
		return time.Duration(math.Round(total))
	}
	return finite.Time
}

// Middleware is the router middleware. An invalid configuration fails every message, as an infrastructure error.
func (r Retry) Middleware(h message.HandlerFunc) message.HandlerFunc {
	if err := r.Validate(); err != nil {
		return misconfigured("Retry", err)
	}
	retry, next := r.step(), delivery.Next(h).Attempt
	return func(msg *message.Message) ([]*message.Message, error) {
		d := delivery.New(msg)
		_, err := retry.Run(&d, next)
		return d.Produced, err
	}
}

// RetryError is the error that Retry returns after the last failed attempt. It has the text of Last and unwraps to it. Its fields are:
//
//	Attempts    int // the failed attempts, without infrastructure errors
//	First, Last error
type RetryError = delivery.RetryError

// misconfigured fails every message with an infrastructure error, so no message becomes a dead letter.
func misconfigured(name string, err error) message.HandlerFunc {
	err = fmt.Errorf("middleware: %s: %w: %w", name, inbox.ErrInfrastructure, err)
	return func(*message.Message) ([]*message.Message, error) { return nil, err }
}
