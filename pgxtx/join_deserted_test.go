package pgxtx_test

import (
	"context"
	"io"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/nesting"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pgxtx"
)

const deserted = "returned while another goroutine was writing in its transaction"

// halfway starts a joined call on another goroutine, and returns once it has written a debit. finish lets the call run the step rest,
// and returns the call's result.
func halfway(ctx context.Context, t *testing.T, join call, rest step) (finish func() error) {
	t.Helper()
	debited, resume, result := make(chan error, 1), make(chan struct{}), make(chan error, 1)
	go func() {
		result <- join(context.WithoutCancel(ctx), func(ctx context.Context) error {
			debited <- query(ctx, "insert into entry values ('debit')")
			<-resume
			return rest(ctx)
		})
	}()
	require.NoError(t, testkit.Receive(t, debited))
	return func() error {
		close(resume)
		return testkit.Receive(t, result)
	}
}

func credit(ctx context.Context) error { return query(ctx, "insert into entry values ('credit')") }

func TestAFunctionThatReturnsDuringAJoinedCallCommitsNothingAndBothFail(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	for name, pair := range s.pairs() {
		if strings.HasPrefix(name, "own") { // Millrace does not see when you commit
			continue
		}
		for _, rest := range []step{credit, func(context.Context) error { return nil }} {
			var finish func() error
			err := pair[0](t.Context(), func(ctx context.Context) error {
				require.NoError(t, s.record("before", nil)(ctx))
				finish = halfway(ctx, t, pair[1], rest)
				return nil
			})
			late := finish()
			s.requireRecorded()
			require.ErrorContains(t, err, deserted, name)
			require.ErrorContains(t, late, deserted, name)
		}
	}
}

// A rollback to the savepoint would not do, because the goroutine writes its credit afterwards.
func TestAJoinedFunctionThatReturnsDuringAnotherCallFailsTheWholeTransaction(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	for name, pair := range s.pairs() {
		outer, join := pair[0], pair[1]
		for _, verdict := range []error{nil, io.EOF} {
			var middle, late error
			err := outer(t.Context(), func(ctx context.Context) error {
				var finish func() error
				middle = join(ctx, func(ctx context.Context) error {
					finish = halfway(ctx, t, join, credit)
					return verdict
				})
				late = finish()
				return nil
			})
			s.requireRecorded()
			require.Error(t, err, name)
			require.Error(t, middle, name)
			require.ErrorContains(t, late, deserted, name)
		}
	}
}

func TestAJoinedCallOnAnotherGoroutineCommitsIfTheFunctionWaitsForIt(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	for name, pair := range s.pairs() {
		require.NoError(t, pair[0](t.Context(), func(ctx context.Context) error { return halfway(ctx, t, pair[1], credit)() }), name)
		require.Equal(testkit.Promise(t), []string{"credit", "debit"}, s.entries(), name)
		testkit.Exec(t, s.admin, "delete from entry")
	}
}

func TestAJoinedCallThatBeginsAfterTheReturnFailsAlone(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	for name, pair := range s.pairs() {
		outer, join := pair[0], pair[1]
		require.NoError(t, outer(t.Context(), func(ctx context.Context) error {
			var kept context.Context
			require.NoError(t, join(ctx, func(ctx context.Context) error {
				kept = ctx
				return s.record("kept", nil)(ctx)
			}))
			require.ErrorIs(t, join(kept, credit), nesting.ErrCannotJoin, name)
			return nil
		}), name)
		s.requireRecorded("kept")
	}
}

// pausing stops a Publish after its first statement, which ends with a log line for each event.
type pausing struct {
	watermill.NopLogger
	written chan<- struct{}
	resume  <-chan struct{}
}

func (p pausing) Trace(string, watermill.LogFields) {
	p.written <- struct{}{}
	<-p.resume
}

func TestAFunctionThatReturnsDuringALongListCommitsNoneOfIt(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	for name, pair := range s.pairs() {
		if strings.HasPrefix(name, "own") {
			continue
		}
		written, resume, result := make(chan struct{}, 2), make(chan struct{}), make(chan error, 1)
		publisher, err := outbox.NewContextPublisher(outbox.PublisherConfig{MaxRows: 1}, pausing{written: written, resume: resume})
		require.NoError(t, err)
		err = pair[0](t.Context(), func(ctx context.Context) error {
			list := []*message.Message{paid("first"), paid("second")}
			for _, msg := range list {
				msg.SetContext(context.WithoutCancel(ctx))
			}
			go func() { result <- publisher.Publish("orders", list...) }()
			testkit.Receive(t, written)
			return nil
		})
		close(resume)
		late := testkit.Receive(t, result)
		s.requireRecorded()
		require.ErrorContains(t, err, deserted, name)
		require.ErrorContains(t, late, deserted, name)
	}
}

func TestAFunctionsOwnRollbackStatementIsNoSuccess(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	conn, err := pgx.Connect(t.Context(), s.dsn)
	require.NoError(t, err)
	defer conn.Close(t.Context())
	for name, begin := range map[string]call{
		"OpenDB":       viaSQL(s.db, outbox.JoinTx),
		"pool":         viaPGX(s.pool, pgxtx.Join),
		"wrapped pool": viaPGX(struct{ pgxtx.Beginner }{s.pool}, pgxtx.Join),
		"connection":   viaPGX(conn, pgxtx.Join),
	} {
		err := begin(t.Context(), func(ctx context.Context) error {
			require.NoError(t, s.record("lost", nil)(ctx))
			return query(ctx, "rollback")
		})
		require.ErrorIs(t, err, outbox.ErrTxEnded, name)
		s.requireRecorded()
	}
}
