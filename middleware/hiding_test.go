package middleware_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	wmiddleware "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

// standardError returns what loggers that run creates write to standard error.
func standardError(t *testing.T, run func()) string {
	t.Helper()
	file, err := os.Create(filepath.Join(t.TempDir(), "stderr"))
	require.NoError(t, err)
	defer func(before *os.File) { os.Stderr = before }(os.Stderr)
	os.Stderr = file
	run()
	require.NoError(t, file.Close())
	written, err := os.ReadFile(file.Name())
	require.NoError(t, err)
	return string(written)
}

// behindDedup returns a function that delivers a new event through DeadLetter, Dedup and inner. An event with a payload reaches handler.
func (r *rig) behindDedup(handler message.HandlerFunc, inner ...message.HandlerMiddleware) func(payload string) {
	h := func(msg *message.Message) ([]*message.Message, error) {
		if len(msg.Payload) == 0 {
			return nil, nil
		}
		return handler(msg)
	}
	logger := &testkit.Log{}
	for _, wrap := range slices.Backward(append([]message.HandlerMiddleware{
		middleware.DeadLetter{DB: r.db, Consumer: "billing", Logger: logger}.Middleware,
		middleware.Dedup{DB: r.db, Consumer: "billing", Logger: logger}.Middleware,
	}, inner...)) {
		h = wrap(h)
	}
	return func(payload string) {
		_, err := h(event.New("order.paid", []byte(payload)))
		require.NoError(r.t, err)
	}
}

func cancelling(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		ctx, cancel := context.WithCancel(msg.Context())
		defer cancel()
		msg.SetContext(ctx)
		return h(msg)
	}
}

func TestMiddlewareThatActsUnseenInTheTransactionCommitsNothing(t *testing.T) {
	t.Parallel()
	timeout, retry := wmiddleware.Timeout(patience), wmiddleware.Retry{MaxRetries: 1, ResetContextOnRetry: true}.Middleware
	ignore := wmiddleware.NewIgnoreErrors([]error{errFailed}).Middleware
	for name, c := range map[string]struct {
		inner   []message.HandlerMiddleware
		remedy  string
		ignored int // earlier events that do not reach the handler
	}{
		"Timeout, Retry":        {inner: []message.HandlerMiddleware{timeout, retry}, remedy: "Retry"},
		"own context, Retry":    {inner: []message.HandlerMiddleware{cancelling, retry}, remedy: "Retry"},
		"Retry, Timeout, Retry": {inner: []message.HandlerMiddleware{retry, timeout, retry}, remedy: "Retry"},
		"IgnoreErrors":          {inner: []message.HandlerMiddleware{ignore}, remedy: "IgnoreErrors"},
		"after idle events":     {inner: []message.HandlerMiddleware{wmiddleware.Recoverer, ignore}, remedy: "IgnoreErrors", ignored: 101},
		"Duplicator":            {inner: []message.HandlerMiddleware{wmiddleware.Recoverer, wmiddleware.Duplicator}, remedy: "Duplicator"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r, runs := newRig(t), 0
			deliver := r.behindDedup(withoutEvents(func(msg *message.Message) error {
				if runs++; write(msg) != nil || runs == 1 && c.remedy != "Duplicator" {
					return errFailed
				}
				return nil
			}), c.inner...)
			for range c.ignored {
				deliver("")
			}
			deliver("x")
			before := runs
			deliver("x")
			require.Zero(testkit.Promise(t), r.effects())
			require.Equal(t, before, runs, "a refused handler repeats no outside effect")
			require.Equal(t, 2, r.count("select count(*) from millrace.inbox where state = 'parked' and last_error ~ $1",
				middleware.ErrOrder.Error()+": move "+c.remedy))
		})
	}
}

func TestDuplicatorAfterDedupDuplicatesNoReturnedMessage(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	dedup := middleware.Dedup{DB: r.db, Consumer: "billing", Outbox: r.outbox, OutboxTopic: "mails", Logger: &testkit.Log{}}.Middleware
	_, err := dedup(wmiddleware.Duplicator(func(*message.Message) ([]*message.Message, error) {
		return []*message.Message{message.NewMessage("", nil)}, nil
	}))(event.New("order.paid", nil))
	require.ErrorIs(t, err, middleware.ErrOrder)
	require.Empty(testkit.Promise(t), r.published())
}

func TestMillracesRetryBehindATimeoutCommitsNoFailedAttempt(t *testing.T) {
	t.Parallel()
	r, runs := newRig(t), 0
	dedup := middleware.Dedup{DB: r.db, Consumer: "billing", Logger: &testkit.Log{}}.Middleware
	h := dedup(wmiddleware.Timeout(patience)(middleware.Retry{InitialInterval: time.Microsecond}.Middleware(withoutEvents(func(msg *message.Message) error {
		if runs++; runs == 1 {
			return errors.Join(write(msg), errFailed)
		}
		return write(msg)
	}))))
	msg := event.New("order.paid", nil)
	_, err := h(msg.Copy())
	require.ErrorIs(t, err, middleware.ErrOrder)
	_, err = h(msg.Copy())
	require.NoError(t, err)
	require.Equal(testkit.Promise(t), 1, r.effects())
}

func TestSuchMiddlewareIsLeftAloneWhereItCannotHarm(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	timeout, retry := wmiddleware.Timeout(patience), wmiddleware.Retry{MaxRetries: 1}.Middleware
	withoutTx := withoutEvents(func(msg *message.Message) error { return context.Cause(msg.Context()) })
	for _, deliver := range []func(string){
		r.behindDedup(withoutEvents(write), retry, timeout),
		r.behindDedup(withoutEvents(write), wmiddleware.CorrelationID, retry, retry),
		r.behindDedup(withoutTx, timeout, retry),
		r.behindDedup(withoutTx, wmiddleware.NewIgnoreErrors(nil).Middleware, wmiddleware.Duplicator),
	} {
		deliver("x")
		deliver("x")
	}
	require.Equal(t, 8, r.rows("done"))
	require.Equal(testkit.Promise(t), 4, r.effects())
}

func TestAPlainRetryIsLeftAloneAfterManyEventsThatNeverReachedIt(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	filter := func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			if len(msg.Payload) == 0 {
				return nil, nil
			}
			return h(msg)
		}
	}
	deliver := r.behindDedup(withoutEvents(write), filter, wmiddleware.Retry{MaxRetries: 1}.Middleware)
	for range 101 {
		deliver("")
	}
	deliver("x")
	deliver("x")
	require.Equal(testkit.Promise(t), 2, r.effects())
}

func TestCheckOrderRefusesIgnoreErrorsAndDuplicatorAfterDedup(t *testing.T) {
	t.Parallel()
	dedup := middleware.Dedup{}.Middleware
	for name, m := range map[string]message.HandlerMiddleware{
		"IgnoreErrors": wmiddleware.NewIgnoreErrors(nil).Middleware, "Duplicator": wmiddleware.Duplicator,
	} {
		require.NoError(t, middleware.CheckOrder(m, dedup))
		require.ErrorContains(t, middleware.CheckOrder(dedup, wmiddleware.Recoverer, m), "move "+name+" before Dedup")
	}
}
