package delivery

// A Consumer passes one Delivery through all steps. But each step also works alone, as a Watermill middleware with a Delivery of its own.
// Only the message passes from one middleware to the next. So what an outer step must tell an inner one travels in the message's context.

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/process/guard"
)

// progress is the part of a Delivery that outer steps tell inner ones.
type progress struct {
	round               // Settler.runRounds sets it; the zero value without a Settler
	admitted            // Settler.admit sets it
	failures int        // Retry.Run counts the attempts that have failed and count
	trace    *recording // Trace.Run or a slice sets it, if a Tracer records the delivery
}

// round is what a Settler tells the attempts of one round.
type round struct {
	parkable    bool // the Settler can park the event
	parkLimited bool // its Park has For or MaxRounds
	roundSize   roundSize
	roundBegan  time.Time

	// Through these, the attempts report what an error cannot carry through a user's middleware.
	unlogged      *unloggedPanic // keeps an attempt's panic until its stack is logged
	lastPublished *atomic.Int64  // counts the events that the handler's latest run has published
}

// admitted says how Settlers have admitted a delivery.
type admitted struct {
	admittedFor string // the consumer for which a Settler with a database has admitted it
	alone       bool   // it holds the whole processGate, so a Settler further in must not wait for that
}

// AttemptNumber returns the number of the running attempt in its round, from 1.
func (p *progress) AttemptNumber() int { return p.failures + 1 }

// HasRounds reports whether the delivery has passed a Settler whose Park has For or MaxRounds.
func (p *progress) HasRounds() bool { return p.parkLimited }

// AdmittedFor returns the consumer for which a Settler with a database has admitted the delivery, or "".
func (p *progress) AdmittedFor() string { return p.admittedFor }

// IsFirstAdmitted reports whether a Settler with a database has admitted this very Delivery, and none further out has.
func (d *Delivery) IsFirstAdmitted() bool {
	return d.admittedFor != "" && d.inherited.admittedFor == ""
}

// progressIn returns what an outer step has left in the context.
func progressIn(ctx context.Context) progress {
	if outer, ok := ctx.Value(progressKey{}).(*progressContext); ok {
		return outer.progress
	}
	return progress{}
}

// Next returns the step that calls h, the next middleware.
func Next(h message.HandlerFunc) Step {
	return func(d *Delivery) (err error) {
		if d.progress != d.inherited { // otherwise the context has this progress already
			d.Message.SetContext(&progressContext{d.Message.Context(), d.progress})
		}
		d.Produced, err = h(d.Message)
		return guard.Safe(err) // a user's error may panic in its own methods
	}
}

// dropProduced forgets the messages that Next has kept of a failed attempt, because they must not be published.
func (d *Delivery) dropProduced() { d.Produced = nil }

// progressKey finds the innermost progressContext.
type progressKey struct{}

// progressContext carries a delivery's progress to the next step further in.
type progressContext struct {
	context.Context //nolint:containedctx // it is a context
	progress
}

func (h *progressContext) Value(key any) any {
	if key == (progressKey{}) {
		return h
	}
	return h.Context.Value(key)
}
