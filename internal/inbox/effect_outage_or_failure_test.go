package inbox_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/lib/pq"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
)

// An effect can break its own connection or fail on another connection. If that counted as an outage, its event would be redelivered
// for ever.
func TestAFailureOfTheEffectsOwnIsNoOutage(t *testing.T) {
	closed, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	require.NoError(t, closed.Close())
	slow := func(ctx context.Context, tx *sql.Tx) error {
		ctx, cancel := context.WithTimeout(ctx, 20*time.Millisecond)
		defer cancel()
		_, err := tx.ExecContext(ctx, "select pg_sleep(3)")
		return err
	}
	effects := map[string]effect{
		"a statement with a time limit of its own": slow,
		"a statement after one that was given up": func(ctx context.Context, tx *sql.Tx) error {
			if err := slow(ctx, tx); err == nil {
				return errors.New("not given up")
			}
			_, err := tx.ExecContext(ctx, "select 1")
			return err
		},
		"a statement given up for another failure": func(ctx context.Context, tx *sql.Tx) error {
			asked := make(chan struct{})
			both, ctx := errgroup.WithContext(ctx)
			both.Go(func() error {
				close(asked)
				_, err := tx.ExecContext(ctx, "select pg_sleep(3)")
				return err
			})
			both.Go(func() error { <-asked; return errEffect })
			return both.Wait()
		},
		"a service that refuses connections": func(ctx context.Context, _ *sql.Tx) error {
			request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+closed.Addr().String(), http.NoBody)
			if err != nil {
				return err
			}
			response, err := http.DefaultClient.Do(request)
			if err == nil {
				return errors.Join(errors.New("not refused"), response.Body.Close())
			}
			return err
		},
	}
	for name, f := range effects {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			forDrivers(t, func(t *testing.T, driver string) {
				r := newBatchRig(t, driver, inbox.BatchConfig{Size: 2})
				_, err := r.store.Once(t.Context(), paid("e-1"), inbox.Limits{}, f)
				require.Error(t, err)
				require.False(t, inbox.IsInfrastructure(err), "%v", err)

				results := r.together(some(2), func(ctx context.Context, tx *sql.Tx, place int) error {
					if place == 2 {
						return f(ctx, tx)
					}
					return nil
				})
				failed := 0
				for _, done := range results {
					if done.err != nil {
						failed++
						require.False(t, inbox.IsInfrastructure(done.err), "%v", done.err)
					}
				}
				require.Equal(t, 1, failed)
				require.Equal(testkit.Promise(t), 1, r.effects())
			})
		})
	}
}

func TestAnEffectMaySayThatItMetAnOutage(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		r := newBatchRig(t, driver, inbox.BatchConfig{})
		_, err := r.store.Once(t.Context(), paid("e-1"), inbox.Limits{}, func(context.Context, *sql.Tx) error {
			return errors.Join(inbox.ErrInfrastructure, &net.OpError{Op: "dial", Err: errEffect})
		})
		require.ErrorIs(t, err, errEffect)
		require.True(t, inbox.IsInfrastructure(err))
	})
}

func TestNoEventOfABatchFailsForWhatAnotherHasSet(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		r := newBatchRig(t, driver, inbox.BatchConfig{Size: 5})
		for id, done := range r.together(some(5), func(ctx context.Context, tx *sql.Tx, _ int) error {
			_, err := tx.ExecContext(ctx, "create temporary table staging (n int) on commit drop")
			return err
		}) {
			require.NoError(t, done.err, id)
		}
		require.Equal(testkit.Promise(t), 5, r.effects())
		require.Equal(t, 5, r.rows())
	})
}

func TestOutagesAreToldFromFailures(t *testing.T) {
	for _, err := range []error{
		inbox.ErrInfrastructure, driver.ErrBadConn, sql.ErrConnDone, &net.OpError{Op: "dial", Err: io.EOF},
		&pq.Error{Code: "57P01"}, &pgconn.PgError{Code: "25006"}, &pq.Error{Code: "40001"}, &pgconn.PgError{Code: "40P01"},
		&pq.Error{Code: "55P03"}, &pq.Error{Code: "25P03"}, &pgconn.PgError{Code: "53300"}, &pq.Error{Code: "08006"},
		&pq.Error{Code: "08P01", Severity: "FATAL"}, &pgconn.PgError{Code: "08P01", Severity: "FATAL"},
	} {
		require.True(t, inbox.IsInfrastructure(fmt.Errorf("wrapped: %w", err)), "%v", err)
		require.False(t, inbox.IsInfrastructure(event.Permanent(err)), "%v", err)
	}
	for _, err := range []error{
		nil, errEffect, io.EOF, io.ErrUnexpectedEOF, context.Canceled, context.DeadlineExceeded, sql.ErrTxDone, sql.ErrNoRows,
		&pq.Error{Code: "23505"}, &pgconn.PgError{Code: "22P02"}, &pq.Error{Code: "57014"}, &pq.Error{Code: "25P02"},
		&pq.Error{Code: "08P01", Severity: "ERROR"}, &pgconn.PgError{Code: "08P01", Severity: "ERROR"},
		fmt.Errorf("%w: %w", context.DeadlineExceeded, &net.OpError{Op: "read", Err: io.EOF}),
	} {
		require.False(t, inbox.IsInfrastructure(err), "%v", err)
	}
}

func TestAnErrorOfCommitThatProvesNothingLeavesTheOutcomeOpen(t *testing.T) {
	for _, err := range []error{
		driver.ErrBadConn, io.ErrUnexpectedEOF, context.DeadlineExceeded, &net.OpError{Op: "read", Err: io.EOF},
		&pq.Error{Code: "40003"}, &pgconn.PgError{Code: "40003"}, &pq.Error{Code: "08006"}, &pgconn.PgError{Code: "57P01"},
		&pq.Error{Code: "57014"}, &pgconn.PgError{Code: "58030"}, &pq.Error{Code: "XX000"},
	} {
		err = inbox.NotCommitted(err)
		require.ErrorIs(t, err, inbox.ErrOutcomeUnknown)
		require.True(t, inbox.IsInfrastructure(err))
	}
	for _, err := range []error{
		sql.ErrTxDone, pgx.ErrTxCommitRollback, pq.ErrInFailedTransaction, &pq.Error{Code: "40001"}, &pgconn.PgError{Code: "23505"},
	} {
		require.NotErrorIs(t, inbox.NotCommitted(err), inbox.ErrOutcomeUnknown)
	}
}

func TestALostAnswerToTheCommitOfADeadLetterLeavesTheOutcomeOpen(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, name string) {
		_, dsn := testkit.MigratedDatabase(t)
		store, err := inbox.NewStore(testkit.Open(t, name, dsn), inbox.Config{})
		require.NoError(t, err)
		_, err = store.Bury(t.Context(), paid("e-1"), inbox.Death{}, func(ctx context.Context, tx *sql.Tx, _ int) error {
			_, err := tx.ExecContext(ctx, "select pg_terminate_backend(pg_backend_pid())")
			require.Error(t, err)
			return nil
		})
		require.ErrorIs(t, err, inbox.ErrOutcomeUnknown)
		require.True(t, inbox.IsInfrastructure(err))
	})
}

func TestATextThatTheServerDoesNotTakeIsTheHandlersFault(t *testing.T) {
	t.Parallel()
	_, dsn := testkit.MigratedDatabase(t)
	store, err := inbox.NewStore(testkit.Open(t, "pgx", dsn+"&default_query_exec_mode=simple_protocol"), inbox.Config{})
	require.NoError(t, err)
	_, err = store.Once(t.Context(), paid("e-1"), inbox.Limits{}, func(ctx context.Context, tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, "select $1::text", "a\x00b")
		return err
	})
	require.ErrorContains(t, err, "08P01")
	require.False(t, inbox.IsInfrastructure(err))
}

// pgx calls the connection bad when a statement comes while rows are open. As an outage the event would come again for ever.
func TestAStatementWhileRowsAreOpenIsNoOutage(t *testing.T) {
	t.Parallel()
	for name, mode := range map[string]string{"postgres": "", "pgx": "", "pgx in one round trip": "&default_query_exec_mode=exec"} {
		t.Run(name, func(t *testing.T) {
			_, dsn := testkit.MigratedDatabase(t)
			driver := "pgx"
			if name == "postgres" {
				driver = name
			}
			store, err := inbox.NewStore(testkit.Open(t, driver, dsn+mode), inbox.Config{})
			require.NoError(t, err)
			batch, err := inbox.NewBatch(store, inbox.BatchConfig{Size: 2})
			require.NoError(t, err)
			leaveOpen := func(ctx context.Context, tx *sql.Tx) error {
				rows, err := tx.QueryContext(ctx, "select generate_series(1, 3)") //nolint:sqlclosecheck // the fault
				if err != nil {
					return err
				}
				rows.Next()
				return rows.Err()
			}
			nest := func(ctx context.Context, tx *sql.Tx) error {
				rows, err := tx.QueryContext(ctx, "select generate_series(1, 3)")
				if err != nil {
					return err
				}
				defer rows.Close()
				for rows.Next() {
					if _, err := tx.ExecContext(ctx, "select $1::int", 1); err != nil {
						return err
					}
				}
				return rows.Err()
			}
			failed := func(_ inbox.Outcome, err error) {
				t.Helper()
				require.Error(t, err)
				require.False(t, inbox.IsInfrastructure(err), "%v", err)
			}
			failed(store.Once(t.Context(), paid("e-1"), inbox.Limits{}, nest))
			failed(batch.Once(t.Context(), paid("e-1"), nest))
			park(t, store, keyed("e-2", "a"))
			failed(store.Once(t.Context(), emitted(keyed("e-2", "a")), inbox.Limits{}, leaveOpen)) // its followers are to be released
			handle(t, store, emitted(keyed("e-2", "a")))
			handle(t, store, paid("e-1"))
		})
	}
}

func TestOnlyTheInboxsOwnConnectionReportsItsOutage(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		r := newBatchRig(t, driver, inbox.BatchConfig{Size: 2})
		for _, c := range []struct {
			state       string
			own, outage bool
		}{
			{state: "28P01"}, {state: "53100"}, {state: "25006"}, {state: "57P03"},
			{state: "08001", own: true}, // a foreign table's server
			{state: "53100", own: true, outage: true}, {state: "25006", own: true, outage: true},
		} {
			for _, done := range r.together(some(2), func(ctx context.Context, tx *sql.Tx, _ int) error {
				exec := r.db.ExecContext
				if c.own {
					exec = tx.ExecContext
				}
				_, err := exec(ctx, "do $$ begin raise exception using errcode = '"+c.state+"'; end $$")
				return err
			}) {
				require.ErrorContains(t, done.err, c.state)
				require.Equal(t, c.outage, inbox.IsInfrastructure(done.err), "%+v", c)
			}
		}
	})
}

func TestAClosedPublisherIsNotTheFailureOfAnEvent(t *testing.T) {
	t.Parallel()
	store, err := inbox.NewStore(testkit.Migrated(t), inbox.Config{})
	require.NoError(t, err)
	publisher, err := kafka.NewPublisher(kafka.PublisherConfig{Connection: kafka.Connection{Brokers: testkit.Kafka(t)}}, nil)
	require.NoError(t, err)
	require.NoError(t, publisher.Close())
	_, err = store.Once(t.Context(), paid("e-1"), inbox.Limits{}, func(context.Context, *sql.Tx) error {
		return publisher.Publish("bills", event.New("billed", nil))
	})
	require.ErrorIs(t, err, kafka.ErrClosed)
	require.True(t, inbox.IsInfrastructure(err))
}
