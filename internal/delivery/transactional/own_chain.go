package transactional

// A user can build a chain from the middleware Dedup and DeadLetter, instead of using the pipeline's Middleware. Dedup then has a
// delivery.Effect, DeadLetter has a delivery.Settler, and no delivery.Consumer runs. This file does for such a chain what a Consumer would:
// it takes the topic's permit, and reports the attempts. Package middleware calls it.

import (
	"context"
	"database/sql"
	"errors"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/process/guard"
	"github.com/millrace-go/millrace/internal/process/logkeys"
)

var errSettingsUnused = errors.New("the ConsumerConfig of SubscriberWith does not reach a chain of your own: use the pipeline's Middleware instead")

// OwnChain is the delivery.Way of one message in such a chain. It is safe for concurrent use.
type OwnChain struct{ state *messageState }

// chainNotes is what the steps of a user's own chain leave for each other, and for the Subscription.
type chainNotes struct {
	settlerCtx atomic.Pointer[context.Context] // the message's context when it reached a Settler; nil without one
	failure    atomic.Value                    // the class of the last attempt's error, or ""
	panicked   atomic.Bool                     // a panic has passed through a DeadLetter
}

// OwnChainOf returns false unless a Subscription has sent the delivery's message.
func OwnChainOf(d *delivery.Delivery) (OwnChain, bool) {
	state := stateOf(d.Context())
	return OwnChain{state}, state != nil
}

// Settings returns the settings of the Subscription that the chain must not contradict.
func (c OwnChain) Settings() (consumer, schema string, park delivery.Park) {
	s := c.state.subscription
	return s.config.Name, s.settler.Schema, s.settler.Park
}

// IsInsideMiddleware reports whether the chain runs inside the pipeline's Middleware, which has begun a transaction already.
func (c OwnChain) IsInsideMiddleware() bool { return c.state.inTransaction() }

// Refuse reports a mistake in the chain, and has the event delivered again. Return its result, and make no attempt.
func (c OwnChain) Refuse(d *delivery.Delivery, mistake error) error {
	return c.state.refuse(d, mistake)
}

// Run runs the step of a Dedup or DeadLetter, and notes its result for the Subscription.
func (c OwnChain) Run(d *delivery.Delivery, step delivery.Step) error {
	state, s := c.state, c.state.subscription
	// Log two mistakes once for each Subscription: a consumer that seems renamed, and settings that such a chain ignores.
	s.compared.Do(func() {
		s.compareNames(d.Context())
		if s.OwnSettings {
			s.settler.Logger.Error("A setting is ignored", errSettingsUnused, d.LogFields(nil))
		}
	})
	state.enter() // until leave, the Subscription acts on no ack, so it sees all that is noted below
	defer state.leave()
	returned := false
	defer func() { // only a panic keeps step from returning
		isBehindSettler := d.AdmittedFor() != "" // a DeadLetter with a database has admitted d
		c.state.chain.panicked.Store(!returned && isBehindSettler)
	}()
	d.Way = c // the core now calls Transact and Stored below
	err := step(d)
	returned = true
	state.verdict.noteRecorded(d.IsSettled()) // if a Settler has left the event in the inbox, any ack counts
	// If the handler has acked by itself before an outage, the router can no longer nack. So the Subscription must refuse that ack.
	metOutage := err != nil && inbox.IsInfrastructure(err)
	state.verdict.noteInterrupted(metOutage && state.isAcked())
	return err
}

// hasEscapedPanic reports whether a panic has unwound through a Settler. Such a panic has not counted as an attempt, so the event would be
// delivered again without end.
func (state *messageState) hasEscapedPanic() bool {
	return !state.verdict.isOpen() && state.chain.panicked.Load() // middleware that is still running may yet count the panic
}

// Round makes the attempts of one round for a Settler.
//
// A Consumer takes the topic's permit for each attempt. A user's chain may have a Timeout middleware around each attempt, and the wait for
// the permit would use up that time. So here, the outermost Settler with a database takes the permit for the whole round.
func (c OwnChain) Round(d *delivery.Delivery, attempts delivery.Attempt) (delivery.Result, error) {
	c.state.chain.settlerCtx.Store(new(d.Context()))
	if d.IsFirstAdmitted() {
		give, err := c.state.subscription.config.AwaitTopicPermit(d)
		if err != nil {
			return delivery.Result{}, err
		}
		defer give()
	}
	return attempts(d)
}

// Attempt implements delivery.Way. Only a Consumer calls it.
func (OwnChain) Attempt(d *delivery.Delivery, effect *delivery.Effect) (delivery.Result, error) {
	return effect.Apply(d)
}

// BeforeHandler implements delivery.Way, and changes nothing.
func (OwnChain) BeforeHandler(*message.Message) {}

// Stored implements delivery.Way. The settler is the DeadLetter's, and lacks the hook of the consumer's settings.
func (c OwnChain) Stored(d *delivery.Delivery, settler *delivery.Settler, as inbox.Disposition) {
	settler.CallOnDisposed(d, as)
	c.state.subscription.settler.CallOnDisposed(d, as)
}

// Transact implements delivery.Way. It reports one attempt to Health, to the watch for outages and to the consumer's hooks. Because each
// attempt passes here, OnRetried also sees the retries of Watermill's own Retry middleware.
func (c OwnChain) Transact(ctx context.Context, d *delivery.Delivery, batch *inbox.Batch, e inbox.Event, work delivery.Work) (inbox.Outcome, error) {
	config := &c.state.subscription.config
	// Assume a panic until the attempt has returned. previous is empty unless an earlier attempt of this delivery has failed.
	previous, _ := c.state.chain.failure.Swap(inbox.ClassPanic).(string)
	if hook := config.Retry.OnRetried; hook != nil && previous != "" {
		guard.Hook(config.Effect.Logger, "OnRetried", logkeys.Consumed(e.Consumer, e.Delivery.Topic, e.ID, e.Headers), func() { hook(d.Message, previous) })
	}
	outcome, err := c.state.once(ctx, batch, e, func(ctx context.Context, tx *sql.Tx) (err error) {
		deadline, _ := ctx.Deadline() // the inbox gives each effect a deadline
		description := d.ForHealth()
		timeLimit := time.Until(deadline).Round(time.Millisecond)
		span := config.Activity.Run(description, timeLimit)
		span.Enter()
		// A futile attempt has failed without counting towards the limit of retries, so it could repeat for ever.
		defer func() { span.EndAttempt(delivery.IsFutile(c.settlerContext(), err)) }()
		return work.Run(ctx, tx)
	})
	// Keep the class of the failure for OnRetried in the next attempt. A blocked key or a taken UUID is no failure.
	switch {
	case err == nil, errors.Is(err, inbox.ErrBlocked), errors.Is(err, inbox.ErrOtherTopic):
		c.state.chain.failure.Store("")
	case inbox.IsInfrastructure(err):
		c.state.chain.failure.Store(inbox.ClassInfrastructure)
	default:
		c.state.chain.failure.Store(delivery.Classify(err))
	}
	config.Outage.Notice(err)
	d.Message.SetContext(ctx) // the hooks must not get the context of the finished transaction
	config.Effect.Report(d, outcome, err)
	return outcome, err
}

// settlerContext returns the context with which the Settler has got the message. If the deadline of that context has passed, the Settler
// does not count a failed attempt. The deadline of a Timeout between the Settler and the handler is different: its failures count.
func (c OwnChain) settlerContext() context.Context {
	if ctx := c.state.chain.settlerCtx.Load(); ctx != nil {
		return *ctx
	}
	return context.Background()
}
