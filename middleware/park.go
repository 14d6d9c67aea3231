package middleware

import (
	"errors"
	"time"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/delivery"
)

// Park configures later tries for an event whose immediate retries have failed. The event is parked: it waits in the inbox while its
// partition continues. An inbox.Subscriber delivers it again after growing delays with jitter. Each of these deliveries is a round.
//
// With the zero value, an event is parked only if its handler returns event.RetryAfter, or if it keeps causing an infrastructure error,
// as [DeadLetter] describes.
//
// If events are retried for a day and both delays have their defaults, rounds can come early. One event for each error keeps short
// delays, and each success ends the delay of up to two events with the same error. With MaxRounds or with other delays, no round is early.
//
// A permanent error makes a dead letter at once. A replayed dead letter gets only one round.
type Park struct {
	// MaxRounds is the number of rounds after an event was parked. Each round has all the attempts of Retry. With 0, the default, a
	// failed event becomes a dead letter at once.
	MaxRounds int
	// MinDelay is the shortest delay. The first round starts after one to two times MinDelay. The default is 1 s.
	MinDelay time.Duration
	// MaxDelay is the longest delay. Delays roughly double until they reach it. The default is 5 min.
	MaxDelay time.Duration
	// Policy decides whether later events with the same record key wait. With inbox.Block, the default, they do.
	Policy inbox.Policy
}

// Validate returns an error that names every invalid field.
func (p Park) Validate() error {
	p = Park(delivery.Park(p).WithDefaults())
	var errs []error
	if p.MaxRounds < 0 {
		errs = append(errs, errors.New("MaxRounds is negative"))
	}
	if p.MinDelay < 0 {
		errs = append(errs, errors.New("MinDelay is negative"))
	}
	if p.MaxDelay < p.MinDelay {
		errs = append(errs, errors.New("MaxDelay is shorter than MinDelay"))
	}
	if p.Policy != inbox.Block && p.Policy != inbox.Skip {
		errs = append(errs, errors.New("Policy is neither inbox.Block nor inbox.Skip"))
	}
	return errors.Join(errs...)
}
