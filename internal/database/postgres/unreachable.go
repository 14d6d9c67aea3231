package postgres

import (
	"database/sql/driver"
	"errors"
	"io"
	"net"
)

// Unreachable reports whether err says that no running server was reached, as during a restart or a failover. It is false for a
// server that is slow, full or read-only.
func Unreachable(err error) bool {
	switch State(err) {
	case "":
		return networkFailed(err)
	case AdminShutdown, CrashShutdown, CannotConnectNow:
		return true
	}
	return Class(err) == ConnectionClass && !IsFull(err) // a pooler answers for its missing server
}

func networkFailed(err error) bool {
	noConnection := errors.As(err, new(*net.OpError)) || errors.As(err, new(*net.DNSError))
	// A proxy without a server accepts a connection, and closes it.
	closed := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, driver.ErrBadConn)
	return noConnection || closed
}
