package inbox

import (
	"context"
	"database/sql"
	"time"

	"github.com/millrace-go/millrace/internal/consumer/admission"
	"github.com/millrace-go/millrace/internal/consumer/failure"
)

// member is one call of Once. The transaction writes outcome, err and reason before it closes settled.
type member struct {
	ctx      context.Context //nolint:containedctx // each member has the one of its call
	event    Event
	terms    admission.Terms
	since    time.Time
	due      time.Duration // how long the effect may take
	requests chan runRequest
	settled  chan struct{}

	begun    bool    // the effect has started, so err is the effect's own error
	wrote    bool    // the effect has run, and no savepoint has undone it
	later    *queue  // its queued rows, in a transaction without savepoints
	salvaged bool    // outcome and err hold although the transaction failed
	single   bool    // it falls back, and Batch.single counts it
	outcome  Outcome // with neither outcome nor err, the event falls back to Store.Once
	err      error
	reason   error // why the event falls back
}

// runRequest asks for one run of an effect. Each has its own result channel, because an effect can outlive its request and get another.
type runRequest struct {
	ctx   context.Context //nolint:containedctx // handed from one goroutine to the other
	tx    *sql.Tx
	ended chan error
}

func newMember(ctx context.Context, e Event, limits Limits) *member {
	return &member{
		ctx: ctx, event: e, terms: admission.Of(ctx, e.Consumer, e.ID), since: time.Now(), due: limits.handlerTime(ctx),
		requests: make(chan runRequest), settled: make(chan struct{}),
	}
}

// handle runs the effect for every request until the member is settled. It returns false if the member's context ends before the
// first request. On the batch's goroutine instead, a panic would lose its stack, and runtime.Goexit would end the whole batch.
func (m *member) handle(effect func(ctx context.Context, tx *sql.Tx) error) (settled bool) {
	shutdown := m.ctx.Done()
	for {
		select {
		case request := <-m.requests:
			m.run(request, effect)
			shutdown = nil
		case <-m.settled:
			return true
		case <-shutdown:
			return false
		}
	}
}

// run runs the effect once. A panic continues only after the transaction has ended, as it does in Store.Once.
func (m *member) run(request runRequest, effect func(ctx context.Context, tx *sql.Tx) error) {
	err := failure.ErrUnwound
	defer func() {
		request.ended <- err
		if err == failure.ErrUnwound { //nolint:errorlint // only the value set above counts
			<-m.settled
		}
	}()
	err = effect(request.ctx, request.tx)
}

// requestRun asks the member's goroutine to run the effect and waits for the result. It fails if the member is shutting down.
func (m *member) requestRun(ctx context.Context, request runRequest) error {
	request.ended = make(chan error, 1)
	select {
	case m.requests <- request:
		m.wrote = true
	case <-m.ctx.Done():
		return infrastructure("batch", context.Cause(m.ctx))
	}
	select {
	case err := <-request.ended:
		return err
	case <-ctx.Done():
		return sql.ErrTxDone
	}
}
