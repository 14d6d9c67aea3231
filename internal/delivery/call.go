package delivery

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/base/sentinel"
	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/consumer/external"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/delivery/handlerrun"
	"github.com/millrace-go/millrace/internal/delivery/throttle"
)

// obtainOutcome gets the outcome that the route has asked for: from its record, or else by the call. Without a request it does nothing.
func (c *Consumer) obtainOutcome(d *Delivery) (obstacle, error) {
	e := d.call
	switch {
	case e.unrecorded != nil:
		return noObstacle, c.record(d)
	case e.request == nil:
		return noObstacle, nil
	case stopping(d.ctx):
		return noObstacle, errStopping
	}
	ctx, cancel := postgres.Settling(d.ctx)
	answer, outcome, err := e.lease.Take(ctx, e.request.Step, func() bool { return e.throttle.Admits(&e.ticket) })
	cancel()
	if err != nil {
		c.config.Outage.Notice(err)
		return noObstacle, err
	}
	switch answer {
	case external.Busy:
		return busyEvent, nil
	case external.Changed:
		e.request = nil // the next transaction finds out what has changed
		return busyEvent, nil
	case external.Expired:
		return noObstacle, event.Permanent(external.ErrExpired)
	case external.NotAdmitted:
		return throttled, nil
	case external.Recorded:
		e.outcome = &handlerrun.Outcome{Step: e.request.Step, Bytes: outcome}
		return noObstacle, nil
	case external.Begun:
	}
	e.ticket.Spend()
	if outcome, err = c.call(d); err != nil {
		return noObstacle, c.callFailed(d, err)
	}
	e.throttle.Breaker.Succeeded(d.untried())
	e.unrecorded = &handlerrun.Outcome{Step: e.request.Step, Bytes: outcome}
	return noObstacle, c.record(d)
}

// call makes the call within a time limit of its own. A call that outlives the limit loses its lease, as a handler loses its locks.
func (c *Consumer) call(d *Delivery) (outcome []byte, err error) {
	e := d.call
	limit := Limit(d.Message, c.config.Timeout)
	defer limit.End()
	leased, cancel := context.WithTimeout(context.WithoutCancel(d.ctx), c.config.Timeout)
	defer cancel()
	var ctx context.Context = callContext{d.Message.Context(), txcontext.Without(context.WithoutCancel(e.request.Values))}
	c.holding(leased, d, e.lease, func() {
		defer c.config.Activity.Call(d.watched(), c.config.Timeout).End()
		err = Recover(ctx, func(ctx context.Context) (err error) {
			outcome, err = e.request.Call(ctx, e.lease.Record(e.request.Step).Key())
			return err
		})
	})
	if err == nil {
		return outcome, nil
	}
	settling, cancel := postgres.Settling(d.ctx)
	defer cancel()
	err = withoutVerdict(e.lease.Record(e.request.Step).Fail(settling, c.settler.DB, err))
	if inbox.IsInfrastructure(err) { // such as a refused connection: it is an outage of the other system, not of the inbox's database
		err = errors.New(Describe(err))
	}
	return nil, limit.Explain(err)
}

// callContext ends with its attempt, and has the values of a context that has ended with its transaction.
type callContext struct {
	context.Context                 //nolint:containedctx // it is a context
	values          context.Context //nolint:containedctx // the same
}

func (c callContext) Value(key any) any { return c.values.Value(key) }

// callFailed tells the breaker of a call's error, and returns that error.
func (c *Consumer) callFailed(d *Delivery, err error) error {
	if !event.IsPermanent(err) && d.ctx.Err() == nil {
		_, asked := sentinel.WaitOf(err)
		d.call.throttle.Breaker.Failed(throttle.Failure{
			Key: cmp.Or(string(d.event.Delivery.Key), d.event.ID), Untried: d.untried(), Pending: asked && !isRefusal(err), Err: errors.New(Describe(err)),
		})
	}
	d.lastAttempt = d.parkable && !c.config.Calls.RetryCalls
	return err
}

// record stores the outcome of a call, also after a shutdown has begun.
func (c *Consumer) record(d *Delivery) error {
	e := d.call
	ctx, cancel := postgres.Settling(d.ctx)
	defer cancel()
	first, err := e.lease.End(ctx, e.unrecorded.Step, e.unrecorded.Bytes)
	if err != nil {
		c.config.Outage.Notice(err)
		return err
	}
	e.outcome, e.unrecorded = &handlerrun.Outcome{Step: e.unrecorded.Step, Bytes: first}, nil
	return nil
}

// callTimes returns the times of a call whose round has failed. An ordinary first round needs no statement: its day has just begun, and
// Take still refuses a try that comes too late.
func (d *Delivery) callTimes(failed error, wait time.Duration) (external.Times, error) {
	e := d.call
	requested, _ := sentinel.WaitOf(failed)
	if e == nil || !e.patient && !e.isCall() || !d.event.Replayed && requested <= 0 {
		return external.Times{}, nil
	}
	var step string
	if e.request != nil {
		step = e.request.Step
	}
	ctx, cancel := postgres.Settling(d.ctx)
	defer cancel()
	return e.lease.Times(ctx, step, wait, requested > 0 && isRefusal(failed))
}

func isRefusal(err error) bool { return errors.As(err, new(*external.Refusal)) }

// untried reports whether the event has not failed since it arrived or was replayed.
func (d *Delivery) untried() bool {
	return d.failures == 0 && (d.rounds() == 0 || d.firstAfterReplay())
}

func (d *Delivery) firstAfterReplay() bool { return d.row.Deaths > 0 && d.row.Rounds == 0 }
