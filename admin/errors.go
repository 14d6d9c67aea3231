package admin

import (
	"database/sql/driver"
	"errors"
	"fmt"
	"net"

	"github.com/millrace-go/millrace/internal/admin/confirmation"
	"github.com/millrace-go/millrace/internal/base/kind"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/kafka"
)

// ErrChanged means that the selected events are not those of the preview. Nothing was changed, so preview again. Its kind is Conflict.
var ErrChanged = confirmation.ErrChanged

// Kind says what you can do about an error. The command's exit code follows from it.
type Kind string

// The kinds of errors. Any other error has the kind "".
const (
	Invalid     = Kind(kind.Invalid)     // the request or the configuration is wrong
	Partly      = Kind(kind.Partly)      // a part of the change is made: read its report
	NotFound    = Kind(kind.NotFound)    // there is no such event, job, run or pause
	Conflict    = Kind(kind.Conflict)    // the current state does not allow the change, or another process is at work
	Unreachable = Kind(kind.Unreachable) // PostgreSQL or the broker did not answer: try again
)

// KindOf returns the kind of an error of Millrace. If err has several kinds, KindOf returns the first of the constants.
func KindOf(err error) Kind {
	for _, k := range []Kind{Invalid, Partly, NotFound, Conflict, Unreachable} {
		if errors.Is(err, kind.Kind(k)) {
			return k
		}
	}
	if connectionLost(err) {
		return Unreachable
	}
	return ""
}

// invalidError returns the error for a request or a configuration that has failed its validation.
func invalidError(err error) error { return fmt.Errorf("admin: %w", kind.Invalid.Mark(err)) }

// connectionLost reports whether a driver's error means that its server was unreachable.
func connectionLost(err error) bool {
	if errors.Is(err, driver.ErrBadConn) {
		return true
	}
	if state := postgres.State(err); state != "" {
		return postgres.Class(err) == postgres.ConnectionClass ||
			state == postgres.AdminShutdown || state == postgres.CrashShutdown || state == postgres.CannotConnectNow
	}
	return errors.As(err, new(*net.OpError)) && !errors.Is(err, kafka.ErrClosed)
}
