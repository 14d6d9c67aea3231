package witness

import (
	"crypto/tls"
	"errors"
	"net"
	"syscall"

	"github.com/millrace-go/millrace/internal/postgres"
)

// ErrOtherServer means that two answers of one run came from different servers, or from before and after a restart.
const ErrOtherServer = Unreachable("it restarted during the run, or its address leads to several servers")

// undefinedDatabase is a SQLSTATE.
const undefinedDatabase = "3D000"

// describe puts a driver's error into fixed words. The error's own text can quote the address, and so the password.
func describe(err error) Unreachable {
	switch state := postgres.State(err); {
	case postgres.Class(err) == postgres.AuthorizationClass:
		return "it refused the login: check the role and its password"
	case state == undefinedDatabase:
		return "its server has no such database"
	case state == postgres.InsufficientPrivilege:
		return "the role lacks a right: apply the output of millrace migrate grants --peer ROLE there"
	case state == postgres.UndefinedTable, state == postgres.UndefinedSchema:
		return "it has no tables of Millrace in that schema"
	case state != "":
		return Unreachable("it answered with SQLSTATE " + state)
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return Unreachable("the connection failed: " + errno.Error())
	}
	if _, ok := errors.AsType[*net.DNSError](err); ok {
		return "its host name cannot be resolved"
	}
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return "its certificate is not trusted"
	}
	return "the connection failed: check its address and TLS settings"
}
