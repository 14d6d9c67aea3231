package inbox

// A shared transaction runs on its own goroutine, but each effect runs on the goroutine that has called Batch.Once. Otherwise a
// handler's panic would lose its stack, and runtime.Goexit would end the whole batch. So the transaction asks a member to run its
// effect (requestRun), and the member's goroutine waits for such requests (serve).

import (
	"context"
	"database/sql"
	"time"

	"github.com/millrace-go/millrace/internal/consumer/failure"
)

// member is one event of a shared transaction. In a Batch, it stands for one call of Once.
type member struct {
	ctx    context.Context //nolint:containedctx // the context of that call
	event  Event
	since  time.Time     // when the call began
	budget time.Duration // how long the effect may take

	requests chan runRequest // from the transaction to the member's goroutine
	finished chan struct{}   // closed when the result below is final

	memberResult // of the latest transaction; the step that decides about the member sets it

	fallsBack     bool // set by the scheduler at the end: the event has no result, and counts as single
	resultIsFinal bool // set by a repair: an effect has ended the transaction, and this event must not run again
}

// memberResult is what a transaction has made of a member.
type memberResult struct {
	// The first line that applies says what becomes of the event:
	//
	//	outcome or err is set    Batch.Once returns it.
	//	fallbackReason is set    The event falls back to Store.Once.
	//	none is set              The event joins its batch's second try, or falls back if there is none.
	outcome        Outcome
	err            error
	fallbackReason error

	keepsErr       bool   // err comes from the member's own effect, so it stays valid if the transaction fails
	mayHaveWritten bool   // the effect has run, and no savepoint has undone it, so a forbidden COMMIT may include its writes
	queuedRows     *queue // the effect's queued rows, if the transaction has no savepoints
}

// hasResult reports whether Batch.Once has an outcome or an error to return for the member.
func (m *member) hasResult() bool { return m.outcome != 0 || m.err != nil }

// runRequest asks a member for one run of its effect. Each request has its own channel for the result. The transaction may stop
// waiting for a slow effect, and its late result must not answer the next request.
type runRequest struct {
	ctx   context.Context //nolint:containedctx // handed from one goroutine to the other
	tx    *sql.Tx
	ended chan error
}

func newMember(ctx context.Context, e Event, limits Limits) *member {
	return &member{
		ctx: ctx, event: e, since: time.Now(), budget: limits.budgetLeft(ctx),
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
func (m *member) requestRun(ctx context.Context, request runRequest) (started bool, err error) {
	request.ended = make(chan error, 1)
	select {
	case m.requests <- request:
	case <-m.ctx.Done():
		return false, infrastructure("batch", context.Cause(m.ctx))
	}
	select {
	case err := <-request.ended:
		return true, err
	case <-ctx.Done():
		return true, sql.ErrTxDone
	}
}
