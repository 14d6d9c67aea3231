package postgres

import (
	"crypto/tls"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/millrace-go/millrace/internal/format/connstring"
)

// tlsChoice is the sslmode of an address, and where it comes from.
type tlsChoice struct {
	mode         string
	asked        bool // a setting has chosen the mode, or demands TLS
	trustsSystem bool // no setting names a mode or a root certificate, so the system's roots must accept the server
}

// chooseSSLMode returns the mode of an address. given is the result of askPGX. needsTLS means at least require.
//
// If nothing asks for a mode, the server must have a verified certificate, unless all hosts are on this machine. It must also have one if
// a root certificate is named, which the mode prefer would ignore. A service's prefer counts as no mode, because pgx reports it like its
// own default.
func chooseSSLMode(address connstring.Address, needsTLS bool, given *pgconn.Config, hostaddr netip.Addr) tlsChoice {
	mode, found, variable := address.SSLMode(), sslModeOf(given), os.Getenv("PGSSLMODE")
	choice := tlsChoice{asked: needsTLS || mode != "" || found != "prefer" || variable != ""}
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
	case slices.ContainsFunc(attemptsOf(given), hasRoots): // a private authority's certificates often lack the host's name
		mode = "verify-ca"
	default:
		mode, choice.trustsSystem = "verify-full", true
	}
	if choice.mode = mode; needsTLS {
		choice.mode = connstring.Stronger(mode, "require")
	}
	return choice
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
