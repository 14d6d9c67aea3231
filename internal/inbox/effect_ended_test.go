package inbox_test

import (
	"context"
	"database/sql"
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func statement(text string) effect {
	return func(ctx context.Context, tx *sql.Tx) error { _, err := tx.ExecContext(ctx, text); return err }
}

// endings are the ways to end a transaction, with the state in which each leaves the event. No state means that it may run again.
var endings = []struct {
	name  string
	end   effect
	state string
}{
	{"Commit", func(_ context.Context, tx *sql.Tx) error { return tx.Commit() }, "done"},
	{"Rollback", func(_ context.Context, tx *sql.Tx) error { return tx.Rollback() }, ""},
	{"COMMIT", statement("commit"), "done"},
	{"ROLLBACK", statement("rollback"), "dead"},
}

// sequels are the ways in which an effect continues after it has ended its transaction and has tried one more write.
var sequels = map[string]func() error{
	"nil":   func() error { return nil },
	"error": func() error { return errEffect },
	"panic": func() error { panic("x") },
}

func (r *batchRig) state(id string) string {
	return testkit.Scan[string](r.t, r.db, "select coalesce(max(state), '') from millrace.inbox where event_id = $1", id)
}

// named reports whether an error in the log names the event.
func (r *batchRig) named(id string) bool {
	for _, line := range r.log.Captured()[watermill.ErrorLogLevel] {
		if line.Fields["event_id"] == id {
			return true
		}
	}
	return false
}

// redeliver delivers an event again, to a handler that keeps the rules.
func (r *batchRig) redeliver(id string) {
	_, err := r.store.Once(r.t.Context(), paid(id), inbox.Limits{}, statement("insert into effect (event_id) values ('"+id+"')"))
	require.NoError(r.t, err)
}

func TestAnEffectThatEndsItsTransactionNeverTakesEffectTwice(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		r := newBatchRig(t, driver, inbox.BatchConfig{})
		for _, ending := range endings {
			for name, sequel := range sequels {
				id := ending.name + " " + name
				r.await(r.once(t.Context(), paid(id), func(ctx context.Context, tx *sql.Tx) error {
					if err := ending.end(ctx, tx); err != nil {
						return err
					}
					if ending.state != "done" {
						_, _ = tx.ExecContext(ctx, "insert into effect (event_id) values ($1)", id) // commits by itself, or is refused
					}
					return sequel()
				}))
				require.Equal(t, ending.state, r.state(id), id)
				require.Equal(t, ending.state != "", r.named(id), id)
				r.redeliver(id)
				require.Equal(testkit.Promise(t), 1, r.count("select count(*) from effect where event_id = $1", id), id)
			}
		}
	})
}

func TestAFailureInATransactionThatTheEffectBeganIsNamed(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		r := newBatchRig(t, driver, inbox.BatchConfig{})
		for end, state := range map[string]string{"commit and chain": "done", "rollback; begin": "dead"} {
			done := r.await(r.once(t.Context(), paid(end), func(ctx context.Context, tx *sql.Tx) error {
				require.NoError(t, statement(end)(ctx, tx))
				return errEffect
			}))
			require.True(t, event.IsPermanent(done.err), "%v", done.err)
			require.Equal(t, state, r.state(end))
			require.True(t, r.named(end))
		}
	})
}

func TestAFailureAfterResetAllIsAnOrdinaryOne(t *testing.T) {
	t.Parallel()
	r := newBatchRig(t, "pgx", inbox.BatchConfig{})
	done := r.await(r.once(t.Context(), paid("e-1"), func(ctx context.Context, tx *sql.Tx) error {
		require.NoError(t, statement("reset all")(ctx, tx))
		return errEffect
	}))
	require.Equal(t, errEffect, done.err)
	require.Zero(t, r.rows())
}

// The state of the session does not show these commits, and the next attempt is a duplicate.
func TestAFailureThatHidesTheEffectsCommitIsNamed(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		r := newBatchRig(t, driver, inbox.BatchConfig{})
		for _, end := range []string{"commit", "commit and chain", "select"} {
			for _, fail := range []string{"select 1/0", "select pg_terminate_backend(pg_backend_pid())"} {
				id := end + ", " + fail
				done := r.await(r.once(t.Context(), paid(id), func(ctx context.Context, tx *sql.Tx) error {
					require.NoError(t, statement(end)(ctx, tx))
					return statement(fail)(ctx, tx)
				}))
				require.Error(t, done.err)
				require.Equal(t, end != "select", r.named(id), id)
			}
		}
	})
}

// The first effect commits and continues in another transaction, which the third one rolls back.
func TestAnEffectBetweenTwoEndsOfItsBatchIsNamed(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		r := newBatchRig(t, driver, inbox.BatchConfig{Size: 3})
		results := r.together(some(3), func(ctx context.Context, tx *sql.Tx, place int) error {
			switch place {
			case 1:
				return statement("commit and chain")(ctx, tx)
			case 3:
				return tx.Rollback()
			}
			return nil
		})
		for id := range results {
			require.True(t, r.named(id) || r.count("select count(*) from effect where event_id = $1", id) == 1, id)
		}
	})
}

// Each of the others writes one row directly and queues another. Both must exist once, or the event must be a dead letter.
func TestAnEffectThatEndsItsBatchDuplicatesNoOtherEvent(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		r := newBatchRig(t, driver, inbox.BatchConfig{})
		testkit.Exec(t, r.db, "create table queued (event_id text)")
		for _, ending := range endings {
			for name, sequel := range sequels {
				label := ending.name + " " + name
				testkit.Exec(t, r.db, "truncate effect, queued, millrace.inbox")
				r.rebuild(inbox.Config{}, inbox.BatchConfig{Size: 4})
				results := r.together(some(4), func(ctx context.Context, tx *sql.Tx, place int) error {
					if place != 2 {
						return event.QueueInsert(ctx, "insert into queued (event_id) values ($1)", fmt.Sprint(place))
					}
					if err := ending.end(ctx, tx); err != nil {
						return err
					}
					return sequel()
				})
				blind := driver == "postgres" && ending.name == "ROLLBACK" // lib/pq does not tell which effect sent it
				for id := range results {
					rows := r.count("select count(*) from effect where event_id = $1", id)
					require.LessOrEqual(testkit.Promise(t), rows, 1, label)
					if state := r.state(id); state == "done" {
						require.Equal(testkit.Promise(t), 1, rows, label)
					} else if state == "dead" {
						require.True(t, r.named(id), label)
					}
				}
				if !blind {
					require.Equal(testkit.Promise(t), 3, r.count("select count(distinct event_id) from queued"), label)
					require.Equal(testkit.Promise(t), 3, r.count("select count(*) from queued"), label)
				}
			}
		}
	})
}

type nilError struct{ cause error }

func (e *nilError) Error() string { return e.cause.Error() }
func (e *nilError) Unwrap() error { return e.cause }

func TestANilPointerAsErrorFailsOnlyItsEvent(t *testing.T) {
	t.Parallel()
	r := newBatchRig(t, "pgx", inbox.BatchConfig{Size: 3})
	failed := 0
	for _, done := range r.together(some(3), func(_ context.Context, _ *sql.Tx, place int) error {
		if place == 2 {
			return (*nilError)(nil)
		}
		return nil
	}) {
		if done.outcome != inbox.Applied {
			failed++
			require.ErrorContains(t, done.err, "nilError")
			require.False(t, inbox.IsInfrastructure(done.err))
		}
	}
	require.Equal(t, 1, failed)
}
