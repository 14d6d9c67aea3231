package inbox

// A shared transaction runs on its own goroutine, but each effect runs on the goroutine that has called Batch.Once. Otherwise a
// handler's panic would lose its stack, and runtime.Goexit would end the whole batch. So the transaction asks a member to run its
// effect (requestRun), and the member's goroutine waits for such requests (serve).

import (
	"context"
	"database/sql"
	"time"

	"github.com/millrace-go/millrace/internal/consumer/admission"
	"github.com/millrace-go/millrace/internal/consumer/failure"
)

// member is one event of a shared transaction. In a Batch, it stands for one call of Once.
type member struct {
	ctx    context.Context //nolint:containedctx // the context of that call
	event  Event
	terms  admission.Terms // the conditions under which the consumer has admitted the event
	since  time.Time       // when the call began
	budget time.Duration   // how long the effect may take

	requests chan runRequest // from the transaction to the member's goroutine
	finished chan struct{}   // closed when the result below is final

	// These fields describe the current transaction. They are reset if the member runs again in another one.
	begun      bool   // the effect has started, so err is the effect's own error
	wrote      bool   // the effect has run, and no savepoint has undone it
	queuedRows *queue // the effect's queued rows, if the transaction has no savepoints

	// These fields are the result. With neither outcome nor err, the event falls back to Store.Once.
	outcome  Outcome
	err      error
	reason   error // why the event falls back
	single   bool  // the event falls back, and Batch.single counts it
	salvaged bool  // outcome and err are valid although the transaction has failed: see batch_ended.go
}

// runRequest asks a member for one run of its effect. Each request has its own channel for the result. The transaction may stop
// waiting for a slow effect, and its late result must not answer the next request.
type runRequest struct {
	ctx   context.Context //nolint:containedctx // handed from one goroutine to the other
	tx    *sql.Tx
	ended chan error
}

func newMember(ctx context.Context, e Event, limits Limits) *member {
	return &member{
		ctx: ctx, event: e, terms: admission.Of(ctx, e.Consumer, e.ID), since: time.Now(), budget: limits.budgetLeft(ctx),
		requests: make(chan runRequest), finished: make(chan struct{}),
	}
}

// serve runs the effect for every request, until the member is finished. It returns false if the member's context ends before the
// first request.
func (m *member) serve(effect func(ctx context.Context, tx *sql.Tx) error) (finished bool) {
	shutdown := m.ctx.Done()
	for {
		select {
		case request := <-m.requests:
			m.run(request, effect)
			shutdown = nil // the effect may commit now, so the caller must wait for the result
		case <-m.finished:
			return true
		case <-shutdown:
			return false
		}
	}
}

// run runs the effect once, and sends its result to the transaction. After a panic or runtime.Goexit, it sends failure.ErrUnwound.
// The panic then continues only after the transaction has ended, as it does in Store.Once.
func (m *member) run(request runRequest, effect func(ctx context.Context, tx *sql.Tx) error) {
	err := failure.ErrUnwound
	defer func() {
		request.ended <- err
		if err == failure.ErrUnwound { //nolint:errorlint // only the value set above counts
			<-m.finished
		}
	}()
	err = effect(request.ctx, request.tx)
}

// requestRun asks the member's goroutine to run the effect, and waits for the result. ctx is the transaction's context, and its end
// stops the wait. If the member's own context has ended, the effect may not start at all.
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
