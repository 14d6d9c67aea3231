package postgres

import (
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/lib/pq"
)

// SQLSTATEs, from appendix A of PostgreSQL's manual. inbox.IsInfrastructure decides which of them a consumer treats as an outage.
const (
	ProtocolViolation        = "08P01"
	FeatureNotSupported      = "0A000"
	Untranslatable           = "22P05" // the database's encoding lacks a character
	UniqueViolation          = "23505"
	ReadOnlyTransaction      = "25006"
	NoActiveTransaction      = "25P01"
	InFailedTransaction      = "25P02"
	IdleInTransactionTimeout = "25P03"
	TransactionTimeout       = "25P04"
	UndefinedStatement       = "26000" // the session lacks a prepared statement
	InvalidSavepoint         = "3B001"
	UndefinedSchema          = "3F000"
	SerializationFailure     = "40001"
	CompletionUnknown        = "40003"
	Deadlock                 = "40P01"
	InsufficientPrivilege    = "42501"
	UndefinedColumn          = "42703"
	UndefinedFunction        = "42883"
	UndefinedTable           = "42P01"
	DuplicateObject          = "42710"
	DuplicateStatement       = "42P05" // the session has that prepared statement already
	DiskFull                 = "53100"
	TooManyConnections       = "53300"
	ProgramLimitExceeded     = "54000" // among others: a value is too large for JSON
	NotInPrerequisiteState   = "55000" // among others: recovery is in progress
	FixedSetting             = "55P02"
	LockNotAvailable         = "55P03"
	QueryCanceled            = "57014" // by the client or by statement_timeout
	AdminShutdown            = "57P01"
	CrashShutdown            = "57P02"
	CannotConnectNow         = "57P03" // the server is starting or stopping
	IdleSessionTimeout       = "57P05"
)

// The SQLSTATEs of Millrace's own triggers and functions.
const (
	WrongCarrier = "MR001" // the outbox's carrier cannot do that
	WrongBroker  = "MR002" // the program's broker is not the stored one
	WrongAnchor  = "MR003" // the database was restarted or replaced
)

// Classes of SQLSTATEs: their first two characters.
const (
	ConnectionClass    = "08"
	DataClass          = "22"
	AuthorizationClass = "28"
	RollbackClass      = "40"
	ResourcesClass     = "53"
	InterventionClass  = "57" // an administrator, a time limit or a shutdown
	SystemClass        = "58" // outside PostgreSQL
	InternalClass      = "XX"
)

// State returns the SQLSTATE of an error that the server sent, and "" for every other error.
func State(err error) string {
	type serverError interface {
		error
		SQLState() string
	}
	if server, ok := errors.AsType[serverError](err); ok && len(server.SQLState()) == 5 {
		return server.SQLState()
	}
	return ""
}

// Class returns the class of an error that the server sent, and "" for every other error.
func Class(err error) string {
	state := State(err)
	return state[:min(len(state), 2)]
}

// Unencodable reports whether the server may have refused a text because of its encoding: an untranslatable character (22P05) or an
// invalid byte sequence (22021). A SQL_ASCII database reports a Unicode escape in JSON as an unsupported conversion.
func Unencodable(err error) bool {
	state := State(err)
	return state == "22P05" || state == "22021" || state == FeatureNotSupported
}

// Constraint returns the name of the constraint that an error of the server is about, or "".
func Constraint(err error) string {
	if server, ok := errors.AsType[*pq.Error](err); ok {
		return server.Constraint
	}
	if server, ok := errors.AsType[*pgconn.PgError](err); ok {
		return server.ConstraintName
	}
	return ""
}

// ReadOnly reports whether a server refused to write. lib/pq begins transactions with READ WRITE, which a standby refuses as an
// unsupported value of the boolean setting transaction_read_only. The routine's name is the same in every language.
func ReadOnly(err error) bool {
	if server, ok := errors.AsType[*pq.Error](err); ok && server.Code == FeatureNotSupported {
		return server.Routine == "call_bool_check_hook"
	}
	return State(err) == ReadOnlyTransaction
}

// Message returns the text of an error that the server sent, without its details, or "".
func Message(err error) string {
	if server, ok := errors.AsType[*pq.Error](err); ok {
		return server.Message
	}
	if server, ok := errors.AsType[*pgconn.PgError](err); ok {
		return server.Message
	}
	return ""
}

// RolledBack reports whether an error of COMMIT proves that the transaction had no effect. There are two proofs: the driver found
// the transaction aborted, or the server refused the transaction itself. A shutdown, a lost connection or an ended context proves
// nothing.
func RolledBack(err error) bool {
	if errors.Is(err, pq.ErrInFailedTransaction) || errors.Is(err, pgx.ErrTxCommitRollback) {
		return true
	}
	switch Class(err) {
	case "", ConnectionClass, InterventionClass, SystemClass, InternalClass:
		return false
	}
	return State(err) != CompletionUnknown
}

// Demoted reports whether the error comes from a read-only server, such as a demoted or fenced primary. The connection
// itself works, so a pool would keep it for ever.
func Demoted(err error) bool {
	return ReadOnly(err) || State(err) == NotInPrerequisiteState
}
