package postgres

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/format/connstring"
)

// chooseSSLMode returns the mode of an address. given is the result of askPGX.
//
// If nothing asks for a mode, TLS is required unless all hosts are on this machine. It is also required if a root certificate is named,
// which the mode prefer would ignore. A service's prefer counts as no mode, because pgx reports it like its own default.
func chooseSSLMode(address connstring.Address, jdbcFlag bool, given *pgconn.Config, hostaddr netip.Addr) string {
	mode, found, variable := address.SSLMode(), sslModeOf(given), os.Getenv("PGSSLMODE")
	switch {
	case requiresTLS(found): // an address cannot lower such a mode of its service
		mode = connstring.Stronger(mode, found)
	case mode != "":
	case found != "prefer":
		mode = found
	case variable != "":
		mode = connstring.Stronger(found, variable)
	case isLocal(given, hostaddr) && !namesRoot(address, given):
		mode = "prefer"
	default:
		mode = "require"
	}
	if jdbcFlag {
		return connstring.Stronger(mode, "require")
	}
	return mode
}

// sslModeOf returns the mode of the hosts on TCP, or disable if there are none.
func sslModeOf(config *pgconn.Config) string {
	attempts := slices.DeleteFunc(attemptsOf(config), func(a *pgconn.FallbackConfig) bool { return isSocket(a.Host) })
	inClearText := func(a *pgconn.FallbackConfig) bool { return a.TLSConfig == nil }
	switch first := slices.IndexFunc(attempts, hasTLS); {
	case first < 0:
		return "disable"
	case first > 0:
		return "allow"
	case slices.ContainsFunc(attempts, inClearText):
		return "prefer"
	case !attempts[0].TLSConfig.InsecureSkipVerify:
		return "verify-full"
	case attempts[0].TLSConfig.VerifyPeerCertificate != nil:
		return "verify-ca"
	}
	return "require"
}

func hasTLS(attempt *pgconn.FallbackConfig) bool { return attempt.TLSConfig != nil }

func hasRoots(attempt *pgconn.FallbackConfig) bool {
	return hasTLS(attempt) && attempt.TLSConfig.RootCAs != nil
}

func requiresTLS(mode string) bool { return connstring.Stronger(mode, "require") == mode }

// isLocal reports whether a login goes only to loopback addresses and sockets.
func isLocal(config *pgconn.Config, hostaddr netip.Addr) bool {
	isRemote := func(h host) bool {
		ip, _ := netip.ParseAddr(h.name)
		return !ip.Unmap().IsLoopback() && !strings.EqualFold(h.name, "localhost") && !isSocket(h.name)
	}
	return !slices.ContainsFunc(hostsOf(config), isRemote) && (!hostaddr.IsValid() || hostaddr.Unmap().IsLoopback())
}

// namesRoot ignores ~/.postgresql/root.crt, unless there is a service. pgx reports that file like one that the service names.
func namesRoot(address connstring.Address, config *pgconn.Config) bool {
	return setting(address, "sslrootcert", "PGSSLROOTCERT") != "" || serviceOf(address) != "" && slices.ContainsFunc(attemptsOf(config), hasRoots)
}

var tlsVersions = map[string]uint16{
	"": 0, "TLSv1": tls.VersionTLS10, "TLSv1.0": tls.VersionTLS10, "TLSv1.1": tls.VersionTLS11, "TLSv1.2": tls.VersionTLS12, "TLSv1.3": tls.VersionTLS13,
}

// completeTLS applies libpq's limits on the version of TLS, and its rule for sslnegotiation.
func completeTLS(config *pgconn.Config) error {
	lowest, lowestKnown := tlsVersions[extra(config, "ssl_min_protocol_version")]
	highest, highestKnown := tlsVersions[extra(config, "ssl_max_protocol_version")]
	if !lowestKnown || !highestKnown {
		return fmt.Errorf("%w: ssl_min_protocol_version and ssl_max_protocol_version must be a version, such as TLSv1.3", ErrAddress)
	}
	if negotiation := config.SSLNegotiation; negotiation != "" && negotiation != "postgres" && negotiation != "direct" {
		return fmt.Errorf("%w: sslnegotiation must be postgres or direct", ErrAddress)
	}
	for _, attempt := range attemptsOf(config) {
		if hasTLS(attempt) {
			attempt.TLSConfig.MinVersion, attempt.TLSConfig.MaxVersion = lowest, highest
		} else if config.SSLNegotiation == "direct" && !isSocket(attempt.Host) {
			return fmt.Errorf("%w: sslnegotiation=direct needs sslmode=require or a stronger mode", ErrAddress)
		}
	}
	return nil
}

// refusedTLS is pgx's text for a server without TLS.
const refusedTLS = "server refused TLS connection"

// LacksTLS reports whether a login has failed because the server offers no TLS. pgx exports no error for that. With sslmode=prefer, it
// also has that text beside the server's own answer to the login without TLS, which is then the cause.
func LacksTLS(err error) bool {
	return errors.Is(err, pq.ErrSSLNotSupported) || err != nil && State(err) == "" && strings.Contains(err.Error(), refusedTLS)
}

// HasBadCertificate reports whether a login has failed because the server's certificate was refused. With verify-ca, the drivers
// check it themselves, and return the bare errors of package x509.
func HasBadCertificate(err error) bool {
	return errors.As(err, new(*tls.CertificateVerificationError)) || errors.As(err, new(x509.UnknownAuthorityError)) ||
		errors.As(err, new(x509.HostnameError)) || errors.As(err, new(x509.CertificateInvalidError))
}

// ExplainTLS adds the remedy if the server offers no TLS.
func ExplainTLS(err error) error {
	if !LacksTLS(err) {
		return err
	}
	return fmt.Errorf("%w: turn TLS on at the server, or add sslmode=disable to its address and remove any other sslmode", err)
}
