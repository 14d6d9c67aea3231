package middleware

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/backoff"
	"github.com/millrace-go/millrace/internal/guard"
	"github.com/millrace-go/millrace/internal/postgres"
)

// Park configures further rounds for an event whose retries have failed. The event waits in the inbox while its partition
// continues. An inbox.Subscriber emits it again after growing delays with jitter. The zero value parks only an event whose
// error never passes: see DeadLetter.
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

func (p *Park) setDefaults() {
	p.MinDelay = cmp.Or(p.MinDelay, time.Second)
	p.MaxDelay = cmp.Or(p.MaxDelay, 5*time.Minute)
}

// Validate returns an error that names every invalid field.
func (p Park) Validate() error {
	p.setDefaults()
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

// delay returns the wait after a number of failed rounds. It is always between MinDelay and MaxDelay.
func (p Park) delay(rounds int) time.Duration {
	longest := backoff.Doubled(rounds+1, p.MinDelay, p.MaxDelay)
	shortest := max(p.MinDelay, longest/2)
	return shortest + rand.N(longest-shortest+1)
}

// parkable reports whether an event that failed gets another round.
func (d DeadLetter) parkable(msg *message.Message, cause error) bool {
	if d.Park.MaxRounds == 0 || event.IsPermanent(cause) {
		return false
	}
	if e, err := incoming(msg, d.Consumer); err == nil && e.Returned.Own { // like a replay, it gets one round
		return false
	}
	replayed, ok := inbox.ReplayedFromContext(msg.Context())
	return !ok || replayed.Deaths == 0 && replayed.Rounds+1 < d.Park.MaxRounds
}

// park stores a failed message for another round.
func (d DeadLetter) park(store *inbox.Store, msg *message.Message, cause error) error {
	_, err := d.schedule(store, msg, cause, d.Park.Policy)
	if err == nil {
		d.forget(msg)
	}
	return err
}

// parkStuck parks an event that kept failing without using up attempts. Its key has waited so far, and continues to wait. The event is
// not forgotten, so that the same failure ends its next round at once.
func (d DeadLetter) parkStuck(store *inbox.Store, msg *message.Message, cause error) error {
	outcome, err := d.schedule(store, msg, cause, inbox.Block)
	if _, e := repeated(d.DB, d.Consumer, msg); outcome == inbox.Parked && !e.Replayed {
		d.Logger.Error("Event keeps failing and is parked with its key; an inbox.Subscriber retries it, and dlq discard gives it up",
			errors.New(describe(cause)), logFields(e, nil))
	}
	return err
}

func (d DeadLetter) schedule(store *inbox.Store, msg *message.Message, cause error, policy inbox.Policy) (inbox.Outcome, error) {
	ctx, cancel := postgres.Settling(msg.Context())
	defer cancel()
	e, death, err := d.death(msg, cause)
	if err != nil {
		return 0, err
	}
	var outcome inbox.Outcome
	rounds := 0
	if replayed, ok := inbox.ReplayedFromContext(msg.Context()); ok {
		rounds = replayed.Rounds + 1
	}
	delay := d.Park.delay(rounds)
	if e.Replayed {
		outcome, err = store.ParkAgain(ctx, e, death, delay)
	} else {
		outcome, err = store.Park(ctx, e, death, delay, policy)
	}
	if err != nil {
		return 0, fmt.Errorf("middleware: park: %w", err)
	}
	switch outcome {
	case inbox.Parked:
		d.Logger.Info("Event is parked", logFields(e, watermill.LogFields{
			"error_class": death.Class, "error": death.LastError,
			"rounds": rounds, "delay": delay.String(), "policy": policy.String(),
		}))
		d.disposed(msg, inbox.StateParked, death.Class)
	case inbox.Blocked: // an event of its key was parked meanwhile, by a replay
		d.disposed(msg, inbox.StateBlocked, death.Class)
	}
	return outcome, nil
}

// parkBehind stores a message whose key is blocked. It returns false if the key has become free.
func (d DeadLetter) parkBehind(store *inbox.Store, msg *message.Message) (bool, error) {
	ctx, cancel := postgres.Settling(msg.Context())
	defer cancel()
	e, err := incoming(msg, d.Consumer)
	if err != nil {
		return false, err
	}
	e.ID, err = identify(e)
	if err != nil {
		return false, fmt.Errorf("middleware: %w", err)
	}
	outcome, err := store.ParkBehind(ctx, e)
	if err != nil {
		return false, fmt.Errorf("middleware: park behind: %w", err)
	}
	if outcome == inbox.Blocked {
		d.forget(msg)
		d.Logger.Debug("Event waits behind others of its key", logFields(e, nil))
		d.disposed(msg, inbox.StateBlocked, "")
	}
	return outcome != inbox.NotBlocked, nil
}

// death describes the failure of a message to the inbox.
func (d DeadLetter) death(msg *message.Message, cause error) (inbox.Event, inbox.Death, error) {
	e, err := incoming(msg, d.Consumer)
	if err != nil {
		return inbox.Event{}, inbox.Death{}, err
	}
	e.ID = buryID(e, msg.UUID, cause)
	first := cause
	if retried, ok := errors.AsType[*RetryError](cause); ok {
		first, e.Attempts = retried.First, retried.Attempts
	}
	class := classify(cause)
	if e.Delivery.Undecodable != nil {
		class = inbox.ClassUndecodable
	}
	return e, inbox.Death{Class: class, FirstError: describe(first), LastError: describe(cause), Stack: stack(cause)}, nil
}

func (d DeadLetter) disposed(msg *message.Message, state, class string) {
	traceOutcome(msg.Context(), state, class)
	if d.OnDisposed != nil {
		guard.Hook(d.Logger, "OnDisposed", logKeys(msg, d.Consumer), func() { d.OnDisposed(msg, inbox.Disposition{State: state, Class: class}) })
	}
}
