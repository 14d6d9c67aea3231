package postgres

// libpq has parameters that pgx lacks. pgx would ignore their variables, and send the parameters to the server as settings.

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/millrace-go/millrace/internal/format/connstring"
)

// libpqVariables has the environment variable of each such parameter that chooses the server or protects the connection.
var libpqVariables = map[string]string{
	"hostaddr": "PGHOSTADDR", "gssencmode": "PGGSSENCMODE", "requiressl": "PGREQUIRESSL", "requirepeer": "PGREQUIREPEER",
	"sslcrl": "PGSSLCRL", "sslcrldir": "PGSSLCRLDIR",
	"ssl_min_protocol_version": "PGSSLMINPROTOCOLVERSION", "ssl_max_protocol_version": "PGSSLMAXPROTOCOLVERSION",
}

// extra returns a parameter of libpqVariables from the address, its service or the environment.
func extra(config *pgconn.Config, name string) string {
	return cmp.Or(config.RuntimeParams[name], os.Getenv(libpqVariables[name]))
}

// refuseUnsupported keeps a login from starting without a protection that the user has asked for.
func refuseUnsupported(config *pgconn.Config) error {
	for _, p := range []struct {
		name, remedy string
		harmless     []string
	}{
		{"gssencmode", "set it to disable or prefer, and use sslmode", []string{"disable", "prefer"}},
		{"requiressl", "use sslmode=require", []string{"0"}},
		{"requirepeer", "remove it", nil},
		{"sslcrl", "remove it", nil},
		{"sslcrldir", "remove it", nil},
	} {
		if value := extra(config, p.name); value != "" && !slices.Contains(p.harmless, value) {
			return fmt.Errorf("%w: %s or %s asks for a protection that the driver lacks: %s", ErrAddress, p.name, libpqVariables[p.name], p.remedy)
		}
	}
	if slices.ContainsFunc(hostsOf(config), func(h host) bool { return strings.HasPrefix(h.name, "@") }) {
		return fmt.Errorf("%w: host names an abstract socket: use a socket's directory, or TCP", ErrAddress)
	}
	return nil
}

// refuseRepeats refuses a service that is twice in its file, or has a key twice. libpq takes the first and pgx the last, which can be
// another database or a weaker sslmode.
func refuseRepeats(address connstring.Address) error {
	service := serviceOf(address)
	if service == "" {
		return nil
	}
	home, _ := os.UserHomeDir() // pgx has found the file
	content, err := os.ReadFile(cmp.Or(setting(address, "servicefile", "PGSERVICEFILE"), filepath.Join(home, ".pg_service.conf")))
	if err != nil {
		return errUnparsed
	}
	inside, seen := false, map[string]bool{}
	for line := range strings.Lines(string(content)) {
		key, _, _ := strings.Cut(line, "=")
		if key = strings.TrimSpace(key); strings.HasPrefix(key, "[") {
			inside = key == "["+service+"]"
		}
		if !inside || key == "" || key[0] == '#' {
			continue
		}
		if seen[key] {
			return fmt.Errorf("%w: the service file has %s twice for this service: keep one", ErrAddress, key)
		}
		seen[key] = true
	}
	return nil
}

// hostAddress returns the IP address to dial instead of the host, or the zero value.
func hostAddress(config *pgconn.Config) (netip.Addr, error) {
	text := extra(config, "hostaddr")
	if text == "" {
		return netip.Addr{}, nil
	}
	ip, err := netip.ParseAddr(text)
	if err != nil || len(hostsOf(config)) > 1 {
		return ip, fmt.Errorf("%w: hostaddr or PGHOSTADDR must be one IP address for one host: list several servers in host alone", ErrAddress)
	}
	return ip, nil
}

// ofADriver reports whether a parameter only tunes lib/pq, pgx or pgxpool. The server would refuse it.
func ofADriver(name string) bool {
	switch name {
	case "binary_parameters", "disable_prepared_binary_result", "fallback_application_name", "load_balance_hosts",
		"default_query_exec_mode", "statement_cache_capacity", "description_cache_capacity":
		return true
	}
	return strings.HasPrefix(name, "pool_") && !strings.Contains(name, ".") // an application's own setting has a dot
}

// takeClientParameters leaves only the server's settings. It returns the dialer that the other parameters describe.
func takeClientParameters(parameters map[string]string) (*net.Dialer, error) {
	if name := parameters["fallback_application_name"]; name != "" {
		parameters["application_name"] = cmp.Or(parameters["application_name"], name)
	}
	maps.DeleteFunc(parameters, func(name, _ string) bool { return ofADriver(name) || libpqVariables[name] != "" })
	delete(parameters, "sslcompression") // servers never compress since PostgreSQL 14
	var errs []error
	number := func(name string) int {
		n, err := strconv.ParseUint(cmp.Or(parameters[name], "0"), 10, 31)
		if err != nil {
			errs = append(errs, fmt.Errorf("%w: %s must be a whole number", ErrAddress, name))
		}
		delete(parameters, name)
		return int(n)
	}
	// The server has a setting of the same name, which also accepts units. So this parameter stays.
	userTimeout, err := strconv.Atoi(parameters["tcp_user_timeout"])
	if err != nil {
		userTimeout = 30_000
	}
	dialer := &net.Dialer{
		KeepAlive: -1, // applies only if KeepAliveConfig is off
		KeepAliveConfig: net.KeepAliveConfig{
			Enable:   parameters["keepalives"] == "" || number("keepalives") != 0,
			Idle:     time.Duration(cmp.Or(number("keepalives_idle"), 15)) * time.Second,
			Interval: time.Duration(cmp.Or(number("keepalives_interval"), 5)) * time.Second,
			Count:    cmp.Or(number("keepalives_count"), 3),
		},
	}
	limitRetransmission(dialer, userTimeout)
	return dialer, errors.Join(errs...)
}

// UseStandardText makes a session exchange text in UTF-8 and dates in ISO style, whatever the defaults of its database are.
func UseStandardText(settings map[string]string) error {
	style := "ISO, MDY"
	for name, value := range settings {
		switch upper := strings.ToUpper(value); strings.ToLower(name) {
		case "client_encoding":
			if !slices.Contains([]string{"", "UTF8", "UTF-8", "UNICODE"}, upper) {
				return fmt.Errorf("%w: client_encoding must be UTF8", ErrAddress)
			}
			delete(settings, name)
		case "datestyle":
			if upper != "" && !strings.HasPrefix(upper, "ISO") {
				return fmt.Errorf("%w: datestyle must begin with ISO", ErrAddress)
			}
			style = cmp.Or(value, style)
			delete(settings, name)
		}
	}
	settings["client_encoding"], settings["datestyle"] = "UTF8", style
	return nil
}
