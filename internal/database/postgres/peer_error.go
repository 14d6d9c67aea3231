package postgres

import (
	"context"
	"errors"
	"net"
	"syscall"
)

// ErrOldPeer means that a peer's tables are older than OldestFormat.
var ErrOldPeer = errors.New(`its tables are older than those of Millrace 0.13.0: upgrade that service, and run "millrace migrate up" there`)

// DescribePeer puts the error of a peer's database into fixed words. It never quotes the error, because drivers quote the parts of an
// address that they cannot read, and such a part may be the password.
func DescribePeer(err error) string {
	if hidden, ok := errors.AsType[*DoubtfulLoginError](err); ok {
		err = hidden.Cause
	}
	if hook, ok := errors.AsType[*HookError](err); ok {
		return hook.name + " failed"
	}
	errno, refused := errors.AsType[syscall.Errno](err)
	switch state := State(err); {
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, ErrSilent), state == QueryCanceled:
		return "it did not answer in time"
	case errors.Is(err, context.Canceled):
		return "the reading was interrupted"
	case Class(err) == AuthorizationClass:
		return "it refused the login: check the role and its password"
	case state == "3D000":
		return "its server has no such database"
	case state == InsufficientPrivilege:
		return `the role lacks a privilege: run "millrace migrate grants --peer ROLE --apply" there`
	case state == UndefinedSchema, state == UndefinedTable:
		return "it has no tables of Millrace in that schema"
	case state == CannotConnectNow, state == AdminShutdown, state == CrashShutdown:
		return "its server is starting or stopping"
	case state != "":
		return "it answered with SQLSTATE " + state
	case errors.Is(err, ErrAddress):
		return "its address has a parameter that cannot be used"
	case LacksTLS(err):
		return "its server has no TLS: " + tlsRemedy(err)
	case HasBadCertificate(err):
		return "its certificate is not trusted: " + tlsRemedy(err)
	case errors.As(err, new(*net.DNSError)):
		return "its host name cannot be resolved"
	case refused:
		return "the connection failed: " + errno.Error()
	}
	return "the connection failed: check its address and TLS settings"
}
