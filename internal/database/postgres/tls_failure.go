package postgres

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"strings"

	"github.com/lib/pq"
)

// These are the texts of pgx's Connect and Connect2 for a server without TLS.
const (
	refusedTLS  = "server refused TLS connection"
	refusedTLS2 = "server refused or sent invalid TLS negotiation response"
)

// LacksTLS reports whether a login has failed because the server offers no TLS. pgx exports no error for that. With sslmode=prefer, it
// also has that text beside the server's own answer to the login without TLS, which is then the cause.
func LacksTLS(err error) bool {
	if err == nil || State(err) != "" {
		return false
	}
	return errors.Is(err, pq.ErrSSLNotSupported) || strings.Contains(err.Error(), refusedTLS) || strings.Contains(err.Error(), refusedTLS2)
}

// HasBadCertificate reports whether a login has failed because the server's certificate was refused. With verify-ca, the drivers
// check it themselves, and return the bare errors of package x509.
func HasBadCertificate(err error) bool {
	return errors.As(err, new(*tls.CertificateVerificationError)) || errors.As(err, new(x509.UnknownAuthorityError)) ||
		errors.As(err, new(x509.HostnameError)) || errors.As(err, new(x509.CertificateInvalidError))
}

// The remedies have no part of an address. None advises lowering a mode that the user has chosen.
const (
	turnOnTLS = "turn TLS on at the server"
	nameRoot  = "name the server's root certificate in sslrootcert, and connect by a host name that the certificate has"
)

// tlsError is a failed login with its remedy.
type tlsError struct {
	cause  error
	remedy string
}

func (e *tlsError) Error() string { return e.cause.Error() + ": " + e.remedy }

func (e *tlsError) Unwrap() error { return e.cause }

// ExplainTLS adds the remedy if the server offers no TLS, or has a certificate that is not trusted. It keeps the remedy of
// ExplainLogin, which knows the address.
func ExplainTLS(err error) error {
	remedy := tlsRemedy(err)
	if remedy == "" || errors.As(err, new(*tlsError)) {
		return err
	}
	return &tlsError{err, remedy}
}

// tlsRemedy returns "" if TLS is not the cause.
func tlsRemedy(err error) string {
	switch explained, ok := errors.AsType[*tlsError](err); {
	case ok:
		return explained.remedy
	case LacksTLS(err):
		return turnOnTLS + ", or, if its address has no sslmode, add sslmode=disable"
	case HasBadCertificate(err):
		return nameRoot
	}
	return ""
}

// explainTLSAt is ExplainTLS for a login with that address.
func explainTLSAt(address string, err error) error {
	if tlsRemedy(err) == "" {
		return err
	}
	r, unread := read(address, resolveForPQ)
	switch lacks := LacksTLS(err); {
	case unread != nil: // the login's own error says more
		return ExplainTLS(err)
	case lacks && r.tls.asked:
		return &tlsError{err, turnOnTLS + ", because your settings ask for it"}
	case lacks:
		return &tlsError{err, turnOnTLS + ", or add sslmode=disable to its address"}
	case r.tls.trustsSystem:
		return &tlsError{err, nameRoot + ", or accept any server with sslmode=require"}
	}
	return &tlsError{err, nameRoot}
}
