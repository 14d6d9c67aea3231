package failure

import (
	"context"
	"errors"
	"fmt"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

// ErrEndedByHandler is part of the errors of SelfCommit and SelfRollback. The event has its inbox row by then.
var ErrEndedByHandler = errors.New("a handler must not end its transaction: return nil to commit, or an error to roll back")

// Explain returns err with the verdict written into it, for people and for IsInfrastructure. err may be nil only after SelfCommit
// and SelfRollback.
func (v Verdict) Explain(err error) error {
	switch v {
	case Failed:
		switch {
		case IsInfrastructure(err):
			return own{err}
		case IgnoredError(err): // of the handler's next statement
			return Ignored.Explain(err)
		case postgres.RefusedForOpenRows(err):
			return fmt.Errorf("inbox: the handler ran a statement while rows of its transaction were open; close the rows first: %w", err)
		}
	case OutOfTime:
		return fmt.Errorf("inbox: out of time: %w: %w", context.DeadlineExceeded, err)
	case RowsOpen: // err is not wrapped, because it may look like a lost connection
		return fmt.Errorf("inbox: the handler left rows or batch results open; close the rows first: %v", err) //nolint:errorlint // on purpose
	case Ignored:
		return fmt.Errorf("inbox: the handler ignored an error of a statement, which aborts its transaction; "+
			"return that error, avoid it with ON CONFLICT, or run the statement in outbox.JoinTx: %w", err)
	case Dropped:
		return Lasting(fmt.Errorf("inbox: the handler returned nil after a cancelled statement, whose context had ended; "+
			"return that statement's error, or run it outside the transaction: %w", err))
	case RolledBack:
		return fmt.Errorf("inbox: the transaction ended before the inbox could commit it: %w", err)
	case SelfCommit:
		return ended("committed, so the event counts as handled; later writes, queued rows and returned events may be missing", err)
	case SelfRollback:
		return ended("ended in SQL, so a part of the effect may have committed; check your tables before you replay the event", err)
	case LockWait:
		if !IsInfrastructure(err) {
			return Infrastructure("wait for a lock", err)
		}
	case NoTime:
		return Infrastructure("out of time after waiting for a connection or a lock, or for a silent database", err)
	case ConnectionLost:
		return Infrastructure("connection lost", err)
	case Unknown:
		return Infrastructure("commit", errors.Join(ErrOutcomeUnknown, err))
	case Doubt:
		return doubtful{err}
	case Outage, Again, AgainAlone:
	}
	return err
}

func ended(how string, err error) error {
	named := fmt.Errorf("inbox: %w; the transaction was %s", ErrEndedByHandler, how)
	if err != nil {
		named = fmt.Errorf("%w: %w", named, err)
	}
	return event.Permanent(named)
}

// Infrastructure marks an error of one of the inbox's own statements as an outage.
func Infrastructure(doing string, err error) error {
	switch postgres.State(err) {
	case postgres.UndefinedTable, postgres.UndefinedSchema, postgres.UndefinedFunction, postgres.UndefinedColumn:
		return fmt.Errorf("inbox: %s: %w: the tables are missing or too old, run the migrations first: %w", doing, ErrInfrastructure, err)
	case postgres.InsufficientPrivilege:
		return fmt.Errorf(`inbox: %s: %w: the role lacks a privilege, which "millrace doctor --for consumer" names: %w`, doing, ErrInfrastructure, err)
	}
	return fmt.Errorf("inbox: %s: %w: %w", doing, ErrInfrastructure, err)
}

// Lasting marks an error for which the handler is not to blame, and which an immediate retry would not mend. The event is parked with
// its key at once, so that it neither is given up nor stops its partition. event.Permanent and event.RetryAfter in err take precedence.
func Lasting(err error) error { return lasting{err} }

// IsLasting reports whether err has the mark of Lasting, and nothing that takes precedence.
func IsLasting(err error) bool { return errors.As(err, new(lasting)) && KindOf(err) == Plain }

type lasting struct{ error }

func (e lasting) Unwrap() error { return e.error }

// own marks an error that looks like an outage and is none, because the inbox's database is available.
type own struct{ error }

func (e own) Unwrap() error { return e.error }

// doubtful marks the errors of Doubt.
type doubtful struct{ error }

func (e doubtful) Unwrap() error { return e.error }
