package middleware

import (
	"errors"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/delivery/fate"
)

// Park configures later tries for an event whose immediate retries have failed. The event is parked: it waits in the inbox while its
// partition continues. An inbox.Subscriber delivers it again after growing delays with jitter. Each of these deliveries is a round.
//
//	middleware.Park{For: time.Hour} // retry for an hour
//
// Without For and MaxRounds, the consumers of a pipeline or router retry for a day. In a chain of your own, an event is then parked only
// if its handler returns event.RetryAfter, or if it keeps causing an infrastructure error, as [DeadLetter] describes.
//
// If a time limits the retries and both delays have their defaults, rounds can come early. One event for each error keeps short delays,
// and a success after two failed rounds ends the delay of up to two events with the same error. An event that was parked after a
// failure then runs once in each round. It gets all the attempts of Retry if its error changes, and for five minutes after a parked event
// with its error has succeeded in this process. With MaxRounds or with other delays, no round is early, and each has all attempts.
//
// A permanent error makes a dead letter at once. A replayed dead letter gets the whole time again, or with MaxRounds only one round.
type Park struct {
	// For is how long a failing event is retried. The time begins when the event fails again after it was parked. The first round
	// that fails after that time makes a dead letter. The consumer's role needs privileges on the table inbox_call, which stores the start.
	//
	// The waits that a refused call asks for extend the time, to at most 7 days. An event that keeps causing an infrastructure error
	// stays parked without a limit, as [DeadLetter] describes.
	//
	// The longest value is 7 days, half of the 14 days after which retention deletes an event by default. Retention cannot delete a
	// parked event, or the later events of its key. Set For or MaxRounds, not both.
	For time.Duration
	// MaxRounds is the number of rounds after an event was parked. Each round has all the attempts of Retry. Use it only if you need
	// an exact number of attempts, because it turns off early rounds.
	MaxRounds int
	// MinDelay is the shortest delay. The first round starts after one to two times MinDelay. The default is 1 s.
	MinDelay time.Duration
	// MaxDelay is the longest delay. Delays roughly double until they reach it. The default is 5 min.
	MaxDelay time.Duration
	// Policy decides whether later events with the same record key wait. With inbox.Block, the default, they do. If the handler
	// gets one event at a time, events without a key then wait for each other too.
	Policy inbox.Policy
}

// Validate returns an error that names every invalid field.
func (p Park) Validate() error {
	p = Park(delivery.Park(p).WithDefaults())
	var errs []error
	switch {
	case p.For < 0:
		errs = append(errs, fmt.Errorf("For: %s is negative: use a time such as 24h", p.For))
	case p.For > fate.MaxRetryTime:
		errs = append(errs, fmt.Errorf("For: %s is too long, because retention cannot delete a parked event: use at most %s, which is 7 days", p.For, fate.MaxRetryTime))
	}
	if p.For != 0 && p.MaxRounds != 0 {
		errs = append(errs, errors.New("For and MaxRounds are both set, but a time or a number limits the rounds: remove MaxRounds"))
	}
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
