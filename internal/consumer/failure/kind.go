package failure

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"net"
	"regexp"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/lib/pq"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/sentinel"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	// ErrInfrastructure is inbox.ErrInfrastructure.
	ErrInfrastructure = errors.New("infrastructure")
	// ErrOutcomeUnknown is inbox.ErrOutcomeUnknown.
	ErrOutcomeUnknown = sentinel.New(sentinel.OutcomeUnknown, "outcome of the commit is unknown")
	// ErrUnwound stands for an effect that returned no error because it never returned.
	ErrUnwound = errors.New("the effect panicked or ended its goroutine")

	errClosed = sentinel.New(sentinel.Closed, "closed")
)

// Kind is what an error says by itself. It does not say which connection the error came from.
type Kind int

// The kinds of errors.
const (
	Plain         Kind = iota // none of the following
	Permanent                 // marked by event.Permanent
	Postponed                 // marked by event.RetryAfter
	Unwound                   // a panic or runtime.Goexit
	Declared                  // marked as an outage, or from a closed publisher
	Conflict                  // a serialization failure, a deadlock, or a plan that a migration has outdated
	LockTimeout               // lock_timeout or NOWAIT ended a wait for a lock
	CancelledWait             // a statement was cancelled while it waited for a row
	Refused                   // a server lacks a resource, or is read-only
	SessionEnded              // a server refused or ended a session
	Disconnected              // a network error
	BadConn                   // driver.ErrBadConn, which pgx also reports for a statement sent while rows are open
)

// KindOf returns the kind of an error that is not nil.
func KindOf(err error) Kind {
	switch {
	case event.IsPermanent(err):
		return Permanent
	case errors.As(err, new(*sentinel.RetryAfter)):
		return Postponed
	case errors.Is(err, ErrUnwound):
		return Unwound
	case errors.Is(err, ErrInfrastructure), errors.Is(err, errClosed):
		return Declared
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded), errors.As(err, new(own)):
		return Plain
	case postgres.State(err) != "":
		return kindOfState(err)
	case errors.Is(err, driver.ErrBadConn):
		return BadConn
	case errors.Is(err, sql.ErrConnDone), errors.As(err, new(*net.OpError)):
		return Disconnected
	}
	return Plain
}

func kindOfState(err error) Kind {
	switch postgres.State(err) {
	case postgres.SerializationFailure, postgres.Deadlock:
		return Conflict
	case postgres.LockNotAvailable:
		return LockTimeout
	case postgres.IdleInTransactionTimeout, postgres.TransactionTimeout:
		return Refused
	case postgres.AdminShutdown, postgres.CrashShutdown, postgres.CannotConnectNow, postgres.IdleSessionTimeout:
		return SessionEnded
	}
	switch class := postgres.Class(err); {
	case malformed(err):
		return Plain
	case stalePlan(err):
		return Conflict
	case waitedForRow(err):
		return CancelledWait
	case class == postgres.ConnectionClass, class == postgres.AuthorizationClass:
		return SessionEnded
	case class == postgres.ResourcesClass, class == postgres.SystemClass, postgres.ReadOnly(err):
		return Refused
	}
	return Plain
}

// malformed reports whether the server refused a message, such as a text with U+0000, and kept the connection. PgBouncer sends
// the same SQLSTATE when it has no server, but ends the connection.
func malformed(err error) bool {
	var byPQ *pq.Error
	var byPGX *pgconn.PgError
	return postgres.State(err) == postgres.ProtocolViolation &&
		(errors.As(err, &byPQ) && !byPQ.Fatal() || errors.As(err, &byPGX) && byPGX.Severity != "FATAL")
}

// stalePlan reports whether a table has changed the result type of a prepared statement. pgx then prepares the statement again, so
// each connection fails once. The routine's name is the same in every language.
func stalePlan(err error) bool {
	const routine = "RevalidateCachedQuery"
	var byPQ *pq.Error
	var byPGX *pgconn.PgError
	return postgres.State(err) == postgres.FeatureNotSupported &&
		(errors.As(err, &byPQ) && byPQ.Routine == routine || errors.As(err, &byPGX) && byPGX.Routine == routine)
}

// rowWait matches the context that PostgreSQL adds to an error only while a statement waits for another transaction's row
// (XactLockTableWaitErrorCb). PostgreSQL 19 names the lock in a line before it. A server that speaks another language does not match.
var rowWait = regexp.MustCompile(`^(waiting for .+\n)?while [a-z ]+ \(\d+,\d+\) (of tuple )?in relation `)

// waitedForRow reports whether a statement was cancelled while it waited for a row. Usually lock_timeout ends the wait first, but not
// if the statement had used most of its time before.
func waitedForRow(err error) bool {
	var byPQ *pq.Error
	var byPGX *pgconn.PgError
	return postgres.State(err) == postgres.QueryCanceled &&
		(errors.As(err, &byPQ) && rowWait.MatchString(byPQ.Where) || errors.As(err, &byPGX) && rowWait.MatchString(byPGX.Where))
}

// IsInfrastructure is inbox.IsInfrastructure: the error does not count as an attempt.
func IsInfrastructure(err error) bool { return err != nil && KindOf(err).infrastructure() }

func (k Kind) infrastructure() bool {
	return k != Plain && k != Permanent && k != Postponed && k != Unwound && k != CancelledWait
}

// Doubtful reports whether an error counts as infrastructure although the database answered. Such an error usually passes, but some
// events cause it every time. Outages, waits for a lock and a handler's own ErrInfrastructure are not doubtful.
func Doubtful(err error) bool { return errors.As(err, new(doubtful)) && IsInfrastructure(err) }

// DiskFull reports whether an error counts as infrastructure because a disk is full.
func DiskFull(err error) bool {
	return IsInfrastructure(err) && postgres.State(err) == postgres.DiskFull
}

// LostRace reports whether an error is a conflict with another transaction. That proves that the database is available.
func LostRace(err error) bool {
	if postgres.State(err) == "" || event.IsPermanent(err) {
		return false
	}
	kind := kindOfState(err)
	return kind == Conflict || kind == LockTimeout
}

// OutcomeUnknown reports whether the transaction may have committed although COMMIT failed. That is possible if the server did
// not answer, or ended the connection with its answer.
func OutcomeUnknown(err error) bool {
	return !errors.Is(err, sql.ErrTxDone) && !postgres.RolledBack(err)
}

// IgnoredError reports whether a statement or a COMMIT failed because an earlier statement had aborted the transaction.
func IgnoredError(err error) bool {
	return postgres.State(err) == postgres.InFailedTransaction ||
		errors.Is(err, pgx.ErrTxCommitRollback) || errors.Is(err, pq.ErrInFailedTransaction)
}
