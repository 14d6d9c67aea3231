//go:build gate

package inbox_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/admission"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// Each event takes effect once, with any mix of failures and batches.
func TestEffectsAreEventsUnderRandomFailures(t *testing.T) {
	const events, workers = 400, 40
	forDrivers(t, func(t *testing.T, driver string) {
		r := newBatchRig(t, driver, inbox.BatchConfig{Size: 12, Wait: 2 * time.Millisecond})
		next := make(chan inbox.Event, 2*events)
		for _, e := range some(events) {
			e.ID += "x"
			next <- e
			if rand.IntN(4) == 0 {
				next <- e // delivered twice
			}
		}
		close(next)
		misbehave := func(ctx context.Context, tx *sql.Tx) error {
			switch rand.IntN(40) {
			case 0:
				return errEffect
			case 1:
				panic("x")
			case 2:
				runtime.Goexit()
			case 3:
				_, err := tx.ExecContext(ctx, "select 1/0")
				return err
			case 4:
				_, _ = tx.ExecContext(ctx, "select 1/0")
			case 5:
				_, err := tx.ExecContext(ctx, "do $$ begin raise exception using errcode = '40P01'; end $$")
				return err
			case 6:
				_, err := tx.ExecContext(ctx, "select pg_terminate_backend(pg_backend_pid())")
				return err
			}
			return nil
		}
		var working sync.WaitGroup
		for range workers {
			working.Go(func() {
				for e := range next {
					for {
						done := <-r.once(t.Context(), e, misbehave)
						if done.outcome != 0 {
							break
						}
					}
				}
			})
		}
		working.Wait()
		require.Equal(testkit.Promise(t), events, r.effects())
		require.Equal(testkit.Promise(t), events, r.count("select count(distinct event_id) from effect"))
		require.Equal(t, events, r.count("select count(*) from millrace.inbox where state = 'done'"))
	})
}

func TestEachIsHandledAloneWhenTheirTransactionIsLost(t *testing.T) {
	kinds := map[string]func(r *batchRig, ctx context.Context, tx *sql.Tx) error{
		"connection": func(r *batchRig, ctx context.Context, tx *sql.Tx) error {
			var pid int
			if err := tx.QueryRowContext(ctx, "select pg_backend_pid()").Scan(&pid); err != nil {
				return err
			}
			_, err := r.db.Exec("select pg_terminate_backend($1, 5000)", pid)
			return errors.Join(err, errEffect)
		},
		"commit": func(_ *batchRig, ctx context.Context, tx *sql.Tx) error { // refused
			if _, err := tx.ExecContext(ctx, "insert into unique_later values (1)"); err != nil {
				return err
			}
			_, err := tx.ExecContext(ctx, "insert into unique_later values (1)")
			return err
		},
	}
	for kind, end := range kinds {
		t.Run(kind, func(t *testing.T) {
			forDrivers(t, func(t *testing.T, driver string) {
				r := newBatchRig(t, driver, inbox.BatchConfig{Size: 4})
				testkit.Exec(t, r.db, "create table unique_later (id int unique deferrable initially deferred)")
				var ends atomic.Int32 // once without savepoints, once with
				results := r.together(some(4), func(ctx context.Context, tx *sql.Tx, place int) error {
					if place != 2 || ends.Add(1) > 2 {
						return nil
					}
					return end(r, ctx, tx)
				})
				for _, done := range results {
					require.Equal(t, result{outcome: inbox.Applied}, done)
				}
				require.Equal(testkit.Promise(t), 4, r.effects())
				require.Equal(t, 4, r.rows())
				require.Equal(t, 4, r.transactions())
				require.EqualValues(t, 4, r.fallbacks.Load())
			})
		})
	}
}

func TestAnEffectThatEndsTheTransactionLosesNoOther(t *testing.T) {
	for kind, end := range map[string]func(context.Context, *sql.Tx) error{
		"commit":     func(_ context.Context, tx *sql.Tx) error { return tx.Commit() },
		"rollback":   func(_ context.Context, tx *sql.Tx) error { return tx.Rollback() },
		"sql commit": func(ctx context.Context, tx *sql.Tx) error { _, err := tx.ExecContext(ctx, "commit"); return err },
	} {
		for _, savepoints := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, savepoints %t", kind, savepoints), func(t *testing.T) {
				forDrivers(t, func(t *testing.T, driver string) {
					r := newBatchRig(t, driver, inbox.BatchConfig{Size: 5})
					if savepoints {
						r.together(some(5), func(_ context.Context, _ *sql.Tx, place int) error {
							if place == 1 {
								return errEffect
							}
							return nil
						})
						testkit.Exec(t, r.db, "truncate effect, millrace.inbox")
					}
					r.together(some(5), func(ctx context.Context, tx *sql.Tx, place int) error {
						if place == 2 {
							return end(ctx, tx)
						}
						return nil
					})
					for _, e := range some(5) { // delivered again, as a failed one would be
						_, err := r.store.Once(t.Context(), e, inbox.Limits{}, func(ctx context.Context, tx *sql.Tx) error {
							_, err := tx.ExecContext(ctx, "insert into effect (event_id) values ($1)", e.ID)
							return err
						})
						require.NoError(t, err)
					}
					require.Equal(testkit.Promise(t), 5, r.count("select count(distinct event_id) from effect"))
					require.Equal(testkit.Promise(t), 5, r.effects())
				})
			})
		}
	}
}

// The effects behind the slow effect had no time to start, but its commit includes their inbox rows.
func TestASlowEffectThatEndsTheTransactionLosesNoOther(t *testing.T) {
	forDrivers(t, func(t *testing.T, driver string) {
		r := newBatchRig(t, driver, inbox.BatchConfig{Size: 3})
		r.together(some(3), func(ctx context.Context, tx *sql.Tx, place int) error {
			if place != 1 {
				return nil
			}
			if _, err := tx.ExecContext(ctx, "select pg_sleep(1.1)"); err != nil { // longer than a batch begins effects
				return err
			}
			return tx.Commit()
		})
		require.Equal(t, 3, r.rows())
		require.Equal(testkit.Promise(t), 3, r.count("select count(distinct event_id) from effect"), "done without effect")
	})
}

// One member's wait for a lock delays its batch once, for a second. After that the member waits alone.
func TestALockedRowHoldsUpNoOtherKeyOfItsBatch(t *testing.T) {
	forDrivers(t, func(t *testing.T, driver string) {
		r := newBatchRig(t, driver, inbox.BatchConfig{Size: 5, Limits: inbox.Limits{LockTimeout: time.Minute, HandlerTimeout: 2 * time.Minute}})
		testkit.Exec(t, r.db, "create table account (id int); insert into account values (1)")
		other := testkit.Begin(t, r.db)
		testkit.Exec(t, other, "select from account for update")
		ended := map[string]<-chan result{}
		for _, e := range some(5) {
			ended[e.ID] = r.once(t.Context(), e, func(ctx context.Context, tx *sql.Tx) error {
				if e.ID != "e-02" {
					return nil
				}
				_, err := tx.ExecContext(ctx, "select from account for update")
				return err
			})
		}
		for id, done := range ended {
			if id != "e-02" {
				require.NoError(t, r.await(done).err)
			}
		}
		require.NoError(t, other.Rollback())
		require.NoError(t, r.await(ended["e-02"]).err)
	})
}

// Order matters because two handlers may insert rows about the same account.
func TestTheQueuedRowsOfAQueryKeepTheOrderOfTheHandlers(t *testing.T) {
	forDrivers(t, func(t *testing.T, driver string) {
		for _, texts := range []struct {
			of         []string // l: row in later, o: in other
			statements int
		}{
			{[]string{"l", "ol", "l", "lo"}, 4}, // l, o, l l l, o
			{[]string{"l", "ol", "l", "ol"}, 2},
			{[]string{"lolo", "lolo", "o", "l"}, 6},
		} {
			r := newQueueRig(t, driver, inbox.BatchConfig{Size: 4})
			testkit.Exec(t, r.db, "create table other (position serial, n int, statement timestamptz default statement_timestamp())")
			results := r.together(some(4), func(ctx context.Context, _ *sql.Tx, place int) error {
				var errs []error
				for n, text := range texts.of[place-1] {
					query := "insert into later (n) values ($1)"
					if text == 'o' {
						query = "insert into other (n) VALUES\n\t($1)"
					}
					errs = append(errs, event.QueueInsert(ctx, query, 10*place+n))
				}
				return firstOf(errs)
			})
			for _, done := range results {
				require.Equal(t, result{outcome: inbox.Applied}, done)
			}
			for _, table := range []string{"later", "other"} {
				require.NotZero(t, r.count("select count(*) from "+table))
				require.Zero(t, r.count("select count(*) from "+table+" a join "+table+" b on a.position < b.position and a.n > b.n"), texts.of)
			}
			require.Equal(t, texts.statements, r.count("select count(*) from (select statement from later union select statement from other) x"), texts.of)
		}
	})
}

// If a queued row breaks the batch's statement, only that row's event fails.
func TestAQueuedRowFailsOnlyItsEvent(t *testing.T) {
	forDrivers(t, func(t *testing.T, driver string) {
		r := newQueueRig(t, driver, inbox.BatchConfig{Size: 4, Limits: inbox.Limits{HandlerTimeout: 3 * time.Second}})
		_, err := r.db.Exec(`create function nap() returns trigger language plpgsql as
			'begin if new.n = 2 then perform pg_sleep(99); end if; return new; end';
			create trigger slow before insert on later for each row execute function nap()`)
		require.NoError(t, err)
		results := r.together(some(4), func(ctx context.Context, _ *sql.Tx, place int) error {
			return event.QueueInsert(ctx, laterSQL, fmt.Sprint(place), place)
		})
		for _, done := range results {
			if done.err != nil {
				require.ErrorIs(t, done.err, context.DeadlineExceeded)
				require.False(t, inbox.IsInfrastructure(done.err))
			}
		}
		require.Equal(t, 3, r.later())
		require.Equal(t, 3, r.rows())
	})
}

func TestWhatIsQueuedIsCommittedDuringAShutdown(t *testing.T) {
	forDrivers(t, func(t *testing.T, driver string) {
		for _, size := range []int{1, 2} {
			r := newQueueRig(t, driver, inbox.BatchConfig{Size: size})
			ctx, shutDown := context.WithCancel(t.Context())
			defer shutDown()
			acked := make(chan struct{}) // only after an ack does a success count although the context has ended
			close(acked)
			var ended []<-chan result
			for _, e := range some(size) {
				e.Terms = admission.Terms{Acked: acked}
				ended = append(ended, r.once(ctx, e, func(ctx context.Context, _ *sql.Tx) error {
					if e.ID == some(size)[size-1].ID {
						defer shutDown()
					}
					return event.QueueInsert(ctx, laterSQL, e.ID, 1)
				}))
			}
			applied := 0
			for _, ch := range ended {
				if r.await(ch).outcome == inbox.Applied {
					applied++
				}
			}
			require.NotZero(t, applied)
			require.Equal(t, applied, r.rows())
			require.Equal(t, applied, r.later())
		}
	})
}

// An effect that commits, against the rules, also commits the inbox rows of earlier effects. It does not commit their
// queued rows.
func TestAnEffectThatEndsTheTransactionLosesNothingThatIsQueued(t *testing.T) {
	forDrivers(t, func(t *testing.T, driver string) {
		for _, end := range []string{"commit", "commit; begin", "rollback"} {
			r := newQueueRig(t, driver, inbox.BatchConfig{Size: 4})
			r.pool.SetMaxOpenConns(1)
			r.together(some(4), func(ctx context.Context, tx *sql.Tx, place int) error {
				if place == 3 {
					_, err := tx.ExecContext(ctx, end)
					return err
				}
				return event.QueueInsert(ctx, laterSQL, fmt.Sprint(place), 1)
			})
			if driver == "postgres" && end == "rollback" { // lib/pq does not tell which effects ran outside the transaction
				require.Equal(t, 4, r.count("select count(*) from millrace.inbox where state = 'dead'"))
				continue
			}
			require.Equal(t, 3, r.count("select count(distinct event_id) from later"), end)
			require.Equal(t, 3, r.later(), end)
		}
	})
}

func TestAStatementThatRunsOutOfTimeIsOneEventsFailure(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		r := newBatchRig(t, driver, inbox.BatchConfig{Size: 3, Limits: inbox.Limits{HandlerTimeout: 500 * time.Millisecond}})
		results := map[string]result{}
		ended := map[string]<-chan result{}
		for _, e := range some(3) {
			ended[e.ID] = r.once(t.Context(), e, func(ctx context.Context, tx *sql.Tx) error {
				if e.ID != "e-01" {
					return nil
				}
				_, err := tx.ExecContext(ctx, "select pg_sleep(60)")
				return err
			})
		}
		for id, ch := range ended {
			results[id] = r.await(ch)
		}
		require.ErrorIs(t, results["e-01"].err, context.DeadlineExceeded)
		require.False(t, inbox.IsInfrastructure(results["e-01"].err), "%v", results["e-01"].err)
		require.Equal(t, inbox.Applied, results["e-00"].outcome)
		require.Equal(t, inbox.Applied, results["e-02"].outcome)
		require.Equal(testkit.Promise(t), 2, r.effects())
		require.Equal(t, 2, r.rows())
	})
}

func TestASlowEffectLeavesThoseBehindItToTransactionsOfTheirOwn(t *testing.T) {
	t.Parallel()
	r := newBatchRig(t, "pgx", inbox.BatchConfig{Size: 3})
	results := r.together(some(3), func(ctx context.Context, tx *sql.Tx, call int) error {
		if call > 1 {
			return nil
		}
		_, err := tx.ExecContext(ctx, "select pg_sleep(1.1)")
		return err
	})
	for _, done := range results {
		require.Equal(t, result{outcome: inbox.Applied}, done)
	}
	require.Equal(testkit.Promise(t), 3, r.effects())
	require.Equal(t, 3, r.transactions())
	require.EqualValues(t, 2, r.fallbacks.Load())
}

func TestTheWaitForABatchCostsAnEventThatRunsAloneNoAttempt(t *testing.T) {
	t.Parallel()
	r := newBatchRig(t, "pgx", inbox.BatchConfig{Size: 2, Wait: 1100 * time.Millisecond})
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	done := <-r.once(ctx, some(1)[0], func(ctx context.Context, _ *sql.Tx) error {
		<-ctx.Done()
		return ctx.Err()
	})
	require.ErrorIs(t, done.err, inbox.ErrInfrastructure)
}
