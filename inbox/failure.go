package inbox

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"net"
	"regexp"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/lib/pq"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/postgres"
	"github.com/millrace-go/millrace/internal/sentinel"
)

var (
	// ErrInfrastructure marks an error that is not the event's fault. The database was unavailable or overloaded, or the transaction
	// lost a conflict. Deliver the event again, and do not count an attempt.
	ErrInfrastructure = errors.New("infrastructure")
	// ErrOutcomeUnknown means that the answer to COMMIT was lost. For a delivery, the error also wraps ErrInfrastructure, and the
	// next delivery finds out whether the commit happened.
	ErrOutcomeUnknown = sentinel.New(sentinel.OutcomeUnknown, "outcome of the commit is unknown")
)

// IsInfrastructure reports whether err is an outage and not a failure of the event. Outages are ErrInfrastructure, a lost or
// refused connection (including any *net.OpError), and PostgreSQL's errors of that kind. An error marked by event.Permanent is
// never an outage. Neither is the error of an ended context: check the context itself. A closed publisher counts as an outage.
//
// While the inbox's database is available, Store.Once counts an effect's connection error as a failed attempt. The same goes for an
// outage that another PostgreSQL connection reports. Otherwise an unreachable webhook, a wrong password or a statement that always
// times out would block the partition. To wait for another service without using up attempts, wrap its error in
// ErrInfrastructure.
func IsInfrastructure(err error) bool {
	switch {
	case err == nil, event.IsPermanent(err):
		return false
	case errors.Is(err, ErrInfrastructure), errors.Is(err, ErrClosed): // also matches kafka.ErrClosed and outbox.ErrClosed
		return true
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return false
	}
	if errors.As(err, new(ownFailure)) {
		return false
	}
	if state := postgres.State(err); state != "" {
		return infrastructureState(state) && !malformed(err, state) || postgres.ReadOnly(err)
	}
	return speaksOfConnection(err)
}

func speaksOfConnection(err error) bool {
	var network *net.OpError
	return errors.Is(err, driver.ErrBadConn) || errors.Is(err, sql.ErrConnDone) || errors.As(err, &network)
}

// malformed reports whether the server refused a message, such as a text with U+0000, and kept the connection. PgBouncer sends
// the same SQLSTATE when it has no server, but ends the connection.
func malformed(err error, state string) bool {
	var byPQ *pq.Error
	var byPGX *pgconn.PgError
	return state == postgres.ProtocolViolation && (errors.As(err, &byPQ) && !byPQ.Fatal() || errors.As(err, &byPGX) && byPGX.Severity != "FATAL")
}

func infrastructureState(state string) bool {
	switch state[:2] {
	case postgres.ConnectionClass, postgres.ResourcesClass, postgres.SystemClass,
		postgres.AuthorizationClass: // concerns the connection, never an event
		return true
	}
	switch state {
	case postgres.ReadOnlyTransaction, // read-only: a standby, or a primary that became one
		postgres.IdleInTransactionTimeout, postgres.TransactionTimeout,
		postgres.SerializationFailure, postgres.Deadlock, // lost a race
		postgres.LockNotAvailable,
		postgres.AdminShutdown, postgres.CrashShutdown, postgres.CannotConnectNow, postgres.IdleSessionTimeout:
		return true
	}
	return false
}

// outcomeUnknown reports whether the transaction may have committed although COMMIT failed. That is possible if the server did
// not answer, or ended the connection with its answer.
func outcomeUnknown(err error) bool {
	if errors.Is(err, sql.ErrTxDone) || errors.Is(err, pgx.ErrTxCommitRollback) || errors.Is(err, pq.ErrInFailedTransaction) {
		return false
	}
	state := postgres.State(err)
	if state == "" || state == postgres.CompletionUnknown {
		return true
	}
	switch state[:2] {
	case postgres.ConnectionClass, postgres.InterventionClass, postgres.SystemClass, postgres.InternalClass:
		return true
	}
	return false
}

func infrastructure(doing string, err error) error {
	if state := postgres.State(err); state == postgres.UndefinedTable || state == postgres.UndefinedSchema {
		return fmt.Errorf("inbox: %s: %w: the tables are missing, run the migrations first: %w", doing, ErrInfrastructure, err)
	}
	return fmt.Errorf("inbox: %s: %w: %w", doing, ErrInfrastructure, err)
}

// answerTimeout is how long a ping may take before the database counts as unavailable.
const answerTimeout = time.Second

// rolledBack decides whether an effect's error is the event's failure or an outage. lost is the error of the rollback.
//
// The rules are:
//   - A connection that was lost while the effect still had time is an outage, whatever the effect reported. The deadline is
//     checked first, because pgx also drops the connection of a statement that times out.
//   - A timeout is an outage if the effect had waited too long to start.
//   - ErrBadConn with a successful rollback is the effect's fault. pgx reports it for a statement sent while rows are still open.
func rolledBack(ctx context.Context, lost, err error, waited bool) error {
	switch {
	case event.IsPermanent(err):
		return err
	case errors.Is(ctx.Err(), context.DeadlineExceeded) && waited:
		return infrastructure("out of time after waiting for a connection or a lock, or for a silent database", err)
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return fmt.Errorf("inbox: out of time: %w: %w", context.DeadlineExceeded, err)
	case postgres.Busy(lost) || lost == nil && errors.Is(err, driver.ErrBadConn) && !errors.Is(err, ErrInfrastructure):
		return rowsOpen(err)
	case lost == nil:
		return ofEffect(err)
	case errors.Is(lost, sql.ErrTxDone):
		return err
	}
	return infrastructure("connection lost", err)
}

// ownFailure marks an effect's connection error that is not an outage, because the inbox's database is available.
type ownFailure struct{ error }

func (f ownFailure) Unwrap() error { return f.error }

func ofEffect(err error) error {
	if (speaksOfConnection(err) || endsSession(err)) && !errors.Is(err, ErrInfrastructure) {
		return ownFailure{err}
	}
	return err
}

// endsSession reports whether err is a server's refusal or end of a session. If the inbox's session is alive, the error is about
// another one, for example that of a foreign table.
func endsSession(err error) bool {
	switch postgres.Class(err) {
	case postgres.ConnectionClass, postgres.AuthorizationClass, postgres.InterventionClass:
		return infrastructureState(postgres.State(err))
	}
	return false
}

// attribute finds out whether an effect's database error came from its own transaction: every error aborts the transaction that it
// occurs in. Another connection's outage is a failure of the effect. A cancelled wait for a row is not, unless it happened on
// another connection, which may have waited for this very transaction.
func attribute(ctx context.Context, tx *sql.Tx, err error) error {
	if !needsAttribution(err) {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, postgres.SettleTimeout)
	defer cancel()
	_, aborted := tx.ExecContext(ctx, "select")
	switch {
	case aborted == nil:
		return ownFailure{err}
	case waitedForRow(err):
		return infrastructure("wait for a lock", err)
	}
	return err
}

// needsAttribution reports whether the meaning of an effect's error depends on the connection that it came from.
func needsAttribution(err error) bool {
	if postgres.State(err) == "" || event.IsPermanent(err) || errors.Is(err, ErrInfrastructure) || lostRace(err) {
		return false
	}
	return IsInfrastructure(err) || waitedForRow(err)
}

// rowWait matches the context that PostgreSQL adds to an error only while a statement waits for another transaction's row
// (XactLockTableWaitErrorCb). A server that speaks another language does not match.
var rowWait = regexp.MustCompile(`^while [a-z ]+ \(\d+,\d+\) (of tuple )?in relation `)

// waitedForRow reports whether a statement was cancelled while it waited for a row. Usually lock_timeout ends the wait first, but not
// if the statement had used most of its time before.
func waitedForRow(err error) bool {
	var byPQ *pq.Error
	var byPGX *pgconn.PgError
	return postgres.State(err) == postgres.QueryCanceled &&
		(errors.As(err, &byPQ) && rowWait.MatchString(byPQ.Where) || errors.As(err, &byPGX) && rowWait.MatchString(byPGX.Where))
}

// failed extends rolledBack for an effect that may have lost the connection itself: both drivers drop it when a statement's
// context ends. The loss is an outage only if the server reported one or does not answer a ping. Otherwise a statement that
// always times out would cause endless redelivery.
func (s *Store) failed(ctx context.Context, lost, err error, waited bool) error {
	gone := lost != nil && !postgres.Busy(lost) && !errors.Is(lost, sql.ErrTxDone)
	answered := postgres.State(err) != ""
	told := errors.Is(err, ErrInfrastructure) || answered && IsInfrastructure(err)
	if gone && !told && ctx.Err() == nil && s.answers(ctx) {
		return ofEffect(err)
	}
	return rolledBack(ctx, lost, err, waited || gone && s.timedOutInSilence(ctx, err))
}

// timedOutInSilence reports whether an effect ran out of time while the database did not answer. A closed socket means that the
// server ignored the request to cancel. That is the only evidence if the pool has no connection left for a ping.
func (s *Store) timedOutInSilence(ctx context.Context, err error) bool {
	if err == nil || !errors.Is(ctx.Err(), context.DeadlineExceeded) || postgres.State(err) != "" {
		return false
	}
	if postgres.Exhausted(s.db) {
		return errors.Is(err, net.ErrClosed)
	}
	return postgres.Silent(context.WithoutCancel(ctx), s.db, 2*answerTimeout)
}

func (s *Store) answers(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	return postgres.Ping(ctx, s.db) == nil
}

// rowsOpen does not wrap err, because IsInfrastructure would take it for a lost connection.
func rowsOpen(err error) error {
	return fmt.Errorf("inbox: the handler ran a statement while it was reading rows; close the rows first: %v", err) //nolint:errorlint // on purpose
}

// notReleased classifies a failure to release the key's next event. The release directly follows the effect, so open rows or an
// aborted transaction show there first. lost is the error of the rollback.
func notReleased(lost, err error) error {
	state := postgres.State(err)
	switch {
	case postgres.Busy(lost), lost == nil && state == "" && !errors.Is(err, context.Canceled):
		return rowsOpen(err)
	case state == postgres.InFailedTransaction:
		return notCommitted(pgx.ErrTxCommitRollback)
	case errors.Is(err, sql.ErrTxDone):
		return notCommitted(err)
	}
	return infrastructure("release followers", err)
}

func notCommitted(err error) error {
	switch {
	case errors.Is(err, sql.ErrTxDone):
		return fmt.Errorf("inbox: the transaction ended before the inbox could commit it: %w", err)
	case errors.Is(err, pgx.ErrTxCommitRollback), errors.Is(err, pq.ErrInFailedTransaction):
		return fmt.Errorf("inbox: the handler ignored an error of a statement: %w", err)
	case postgres.Busy(err): // no COMMIT was sent
		return fmt.Errorf("inbox: the handler left rows or batch results open; close them before it returns: %w", err)
	case outcomeUnknown(err):
		return infrastructure("commit", errors.Join(ErrOutcomeUnknown, err))
	case IsInfrastructure(err):
		return infrastructure("commit", err)
	}
	return fmt.Errorf("inbox: commit: %w", err)
}
