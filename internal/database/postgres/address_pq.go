package postgres

// lib/pq serves NewConnector and stands in for a user's pool. It gets the result of pgx's parse, and never sees the address.

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/format/connstring"
)

// pqReading is a reading with its translation for lib/pq.
type pqReading struct {
	reading
	config pq.Config
	// needsPGX means that lib/pq would miss a protection or a file.
	needsPGX bool
	// namesHost tells a socket that the user has named from pgx's default.
	namesHost bool
}

// ParsePQ parses a connection string for lib/pq. It fails if the string asks for something that only pgx can do.
func ParsePQ(address string) (pq.Config, error) {
	r, err := read(address, resolveForPQ)
	if err == nil && r.needsPGX {
		return pq.Config{}, fmt.Errorf("%w: lib/pq lacks one of its settings for TLS, the login or the service file: use pgx", ErrAddress)
	}
	return r.config, err
}

// PlainPQ returns lib/pq's own connector, for a caller that sets the dialer. It ignores the parameters that describe a dialer.
func PlainPQ(address string) (*pq.Connector, error) {
	config, err := ParsePQ(address)
	if err != nil {
		return nil, err
	}
	return pq.NewConnectorConfig(config)
}

func resolveForPQ(address connstring.Address) (r pqReading, err error) {
	// pgx knows neither TLS settings that a program has registered with lib/pq, nor certificates inside the address.
	forPGX, mode := address.Without("sslinline"), cmp.Or(address.SSLMode(), os.Getenv("PGSSLMODE"))
	registered, inline := strings.HasPrefix(mode, "pqgo-"), isOn(address.Parameter("sslinline"))
	if inline {
		forPGX = forPGX.Without("sslcert", "sslkey", "sslrootcert")
	}
	if registered || inline && mode == "" && address.Parameter("sslrootcert") != "" { // lib/pq then verifies against that root
		forPGX = forPGX.With("sslmode", "require")
	}
	if r.reading, err = resolveWith(forPGX, inline && mode == ""); err != nil {
		return pqReading{}, err
	}
	files, readable := filesOf(address)
	r.namesHost = address.HasHost() || os.Getenv("PGHOST") != "" || isSocket(files.Host)
	if r.config, err = r.translate(files); err != nil {
		return pqReading{}, err
	}
	r.config.SSLInline = inline
	// Anyone can get a certificate that the system's roots accept, so only the host name identifies the server. pgx does the same.
	if r.config.SSLMode == pq.SSLModeVerifyCA && r.usesSystemRoots() {
		r.config.SSLMode = pq.SSLModeVerifyFull
	}
	if registered && r.config.SSLMode != pq.SSLModeDisable {
		r.config.SSLMode = pq.SSLMode(mode)
	}
	r.needsPGX = !readable || r.exceedsPQ()
	return r, nil
}

// usesSystemRoots reports whether lib/pq gets no root certificate: none from a setting, and none from ~/.postgresql/root.crt.
func (r pqReading) usesSystemRoots() bool {
	if r.config.SSLInline {
		return r.config.SSLRootCert == ""
	}
	return !slices.ContainsFunc(attemptsOf(&r.pool.ConnConfig.Config), hasRoots)
}

// resolveUnambiguous is resolveForPQ for NewConnector. Its addresses are often written for lib/pq, so it refuses one
// which that driver would take to another server.
func resolveUnambiguous(address connstring.Address) (pqReading, error) {
	r, err := resolveForPQ(address)
	if err != nil {
		return pqReading{}, err
	}
	if err := address.OneReading(os.Getenv("PGPORT"), serviceOf(address) != ""); err != nil {
		return pqReading{}, fmt.Errorf("%w: %w", ErrAddress, err)
	}
	if !r.exceedsPQ() && !r.namesHost && !r.hostaddr.IsValid() && isSocket(r.given.Host) {
		return pqReading{}, fmt.Errorf("%w: it names no host, which means localhost to lib/pq and a socket to pgx: add host=localhost or host=%s",
			ErrAddress, r.given.Host)
	}
	return r, nil
}

// filesOf returns the settings that pgx uses without showing them, such as the names of files. lib/pq looks up those of a service.
// readable is false if it cannot.
func filesOf(address connstring.Address) (files pq.Config, readable bool) {
	files.SSLSNI = os.Getenv("PGSSLSNI") != "0"
	if service := serviceOf(address); service != "" {
		var err error
		if files, err = pq.NewConfig(connstring.Address{}.With("service", service).Encode()); err != nil {
			return pq.Config{}, false
		}
	}
	choose := func(name, served, variable string) string {
		return cmp.Or(address.Parameter(name), served, os.Getenv(variable))
	}
	return pq.Config{
		Host:    files.Host,
		SSLCert: choose("sslcert", files.SSLCert, "PGSSLCERT"), SSLKey: choose("sslkey", files.SSLKey, "PGSSLKEY"),
		SSLRootCert:        choose("sslrootcert", files.SSLRootCert, "PGSSLROOTCERT"),
		SSLSNI:             address.Parameter("sslsni") == "1" || address.Parameter("sslsni") != "0" && files.SSLSNI,
		Password:           choose("password", files.Password, "PGPASSWORD"),
		Passfile:           choose("passfile", files.Passfile, "PGPASSFILE"),
		TargetSessionAttrs: pq.TargetSessionAttrs(choose("target_session_attrs", string(files.TargetSessionAttrs), "PGTARGETSESSIONATTRS")),
	}, true
}

// translate adds the reading to the result of filesOf.
func (r reading) translate(config pq.Config) (pq.Config, error) {
	login, extras := &r.pool.ConnConfig.Config, r.given.RuntimeParams
	hosts := hostsOf(r.given)
	config.Host, config.Port, config.Hostaddr = hosts[0].name, hosts[0].port, r.hostaddr
	for _, h := range hosts[1:] {
		config.Multi = append(config.Multi, pq.ConfigMultihost{Host: h.name, Port: h.port})
	}
	config.LoadBalanceHosts = pq.LoadBalanceHosts(cmp.Or(extras["load_balance_hosts"], os.Getenv("PGLOADBALANCEHOSTS")))
	config.ConnectTimeout = r.given.ConnectTimeout

	config.User, config.Database, config.KrbSrvname, config.KrbSpn = login.User, login.Database, login.KerberosSrvName, login.KerberosSpn
	if config.Password != "" || r.address.HasPassword() { // otherwise lib/pq searches the password file for each host
		config.Password = login.Password
	}
	config.MinProtocolVersion, config.MaxProtocolVersion = pq.ProtocolVersion(login.MinProtocolVersion), pq.ProtocolVersion(login.MaxProtocolVersion)

	config.SSLMode, config.SSLNegotiation = pq.SSLMode(sslModeOf(login)), pq.SSLNegotiation(login.SSLNegotiation)
	version := func(name string) pq.SSLProtocolVersion {
		if text := extra(r.given, name); text != "TLSv1" {
			return pq.SSLProtocolVersion(text)
		}
		return pq.SSLProtocolVersionTLS10
	}
	config.SSLMinProtocolVersion, config.SSLMaxProtocolVersion = version("ssl_min_protocol_version"), version("ssl_max_protocol_version")

	// These modes are chosen for a pooler. Behind one, lib/pq too must send a statement together with its arguments.
	mode := extras["default_query_exec_mode"]
	config.BinaryParameters = isOn(extras["binary_parameters"]) || mode == "exec" || mode == "simple_protocol"
	config.DisablePreparedBinaryResult = isOn(extras["disable_prepared_binary_result"])

	config.Runtime = maps.Clone(login.RuntimeParams)
	if err := UseStandardText(config.Runtime); err != nil {
		return pq.Config{}, err
	}
	config.ClientEncoding, config.Datestyle = config.Runtime["client_encoding"], config.Runtime["datestyle"]
	delete(config.Runtime, "client_encoding")
	delete(config.Runtime, "datestyle")
	return config, nil
}

// exceedsPQ reports whether the address asks for a protection or a file that only pgx knows.
func (r reading) exceedsPQ() bool {
	login := &r.pool.ConnConfig.Config
	// lib/pq has one mode for all hosts, and a socket has no TLS.
	if requiresTLS(sslModeOf(login)) && slices.ContainsFunc(hostsOf(login), func(h host) bool { return isSocket(h.name) }) {
		return true
	}
	return login.ChannelBinding == "require" || login.RequireAuth != "" || login.SSLCertMode != "allow" || slices.ContainsFunc(
		[]string{"sslcertmode", "sslpassword", "servicefile"}, func(name string) bool { return r.address.Parameter(name) != "" })
}

// isOn reads a switch as lib/pq does.
func isOn(value string) bool {
	return slices.Contains([]string{"1", "t", "true", "yes", "on"}, strings.ToLower(value))
}
