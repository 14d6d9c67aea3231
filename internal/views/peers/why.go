package peers

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"strings"
	"syscall"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/postgres"
)

// ErrFormat means that a peer's tables are older than those of any release.
var ErrFormat = errors.New(`its tables are too old: run "millrace migrate up" there`)

// Why says why a peer has failed. It never quotes the error, because drivers quote the parts of an address that they cannot read,
// and such a part may be the password.
func Why(err error) string {
	switch state := postgres.State(err); {
	case errors.Is(err, ErrFormat):
		return ErrFormat.Error()
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, postgres.ErrSilent), state == postgres.QueryCanceled:
		return "it did not answer in time"
	case errors.Is(err, context.Canceled):
		return "the reading was interrupted"
	case postgres.Class(err) == postgres.AuthorizationClass:
		return "it refuses the login: check user and password"
	case postgres.Class(err) == "3D":
		return "its server has no such database"
	case state == postgres.InsufficientPrivilege:
		return `the role lacks a right: run "millrace migrate grants --peer ROLE" there`
	case state == postgres.UndefinedSchema, state == postgres.UndefinedTable, state == postgres.UndefinedColumn:
		return "it lacks Millrace's tables: check the peer's database and schema"
	case state == postgres.CannotConnectNow, state == postgres.AdminShutdown, state == postgres.CrashShutdown:
		return "its server is starting or stopping"
	case state != "":
		return "its server answers with SQLSTATE " + state + ": see that server's log"
	case errors.Is(err, postgres.ErrAddress):
		return "its address has a parameter that cannot be used"
	case errors.Is(err, pq.ErrSSLNotSupported), strings.Contains(err.Error(), "server refused TLS connection"): // pgx exports no error for it
		return "its server has no TLS: turn TLS on there, or add sslmode=disable"
	case errors.As(err, new(*tls.CertificateVerificationError)):
		return "its certificate is not trusted: check sslmode and sslrootcert"
	case errors.As(err, new(*net.DNSError)):
		return "its host's name cannot be resolved"
	case errors.Is(err, syscall.ECONNREFUSED):
		return "it is unreachable: nothing listens at its address"
	}
	return "it is unreachable: check its address and its server"
}
