package postgres

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/lib/pq"
)

// connectTimeout limits the login at each host, unless the address sets connect_timeout.
const connectTimeout = 10 * time.Second

// ErrAddress means that a connection string cannot be used. Its message never repeats the string, which may hold a password.
var ErrAddress = errors.New("the connection string can not be used")

var errUnparsed = fmt.Errorf("%w: it can not be parsed, or names a file that can not be read", ErrAddress)

// ParsePQ parses a connection string for lib/pq. It leaves out the parameters that tune pgx and its pool.
func ParsePQ(address string) (pq.Config, error) {
	config, err := pq.NewConfig(splitHosts(address))
	switch {
	case err == nil:
		config = config.Clone()
		// These modes are chosen for a pooler. Behind one, lib/pq too must send a statement together with its arguments.
		if mode := config.Runtime["default_query_exec_mode"]; mode == "exec" || mode == "simple_protocol" {
			config.BinaryParameters = true
		}
		maps.DeleteFunc(config.Runtime, ofADriver)
		return config, nil
	case strings.HasPrefix(err.Error(), "pq: "): // the first clause names the parameter, and later ones may quote its value
		clause, _, _ := strings.Cut(strings.TrimPrefix(err.Error(), "pq: "), ": ")
		return pq.Config{}, fmt.Errorf("%w: %s", ErrAddress, clause)
	}
	return pq.Config{}, fmt.Errorf("%w: it can not be parsed", ErrAddress)
}

// ofADriver reports whether a parameter only tunes lib/pq, pgx or pgxpool. The others would send it to the server, which refuses it.
func ofADriver(name, _ string) bool {
	switch name {
	case "binary_parameters", "disable_prepared_binary_result", "fallback_application_name", "load_balance_hosts",
		"default_query_exec_mode", "statement_cache_capacity", "description_cache_capacity":
		return true
	}
	return strings.HasPrefix(name, "pool_") && !strings.Contains(name, ".") // an application's own setting has a dot
}

// needsPGX reports whether the address asks for a protection or a file that only pgx knows.
func needsPGX(config pq.Config) bool {
	return config.Runtime["channel_binding"] == "require" || slices.ContainsFunc(
		[]string{"require_auth", "sslcertmode", "sslpassword", "servicefile"}, func(name string) bool { return config.Runtime[name] != "" })
}

// PlainPQ returns lib/pq's own connector, for a caller that sets the dialer. It ignores the parameters that describe a dialer.
func PlainPQ(address string) (*pq.Connector, error) {
	config, err := ParsePQ(address)
	if err == nil {
		_, err = takeClientParameters(config.Runtime)
	}
	if err != nil {
		return nil, err
	}
	return pq.NewConnectorConfig(config)
}

// OpenDB is sql.Open for an address that may have parameters of another driver.
func OpenDB(driver, address string) (*sql.DB, error) {
	switch driver {
	case "postgres":
		connector, err := PlainPQ(address)
		if err != nil {
			return nil, err
		}
		return sql.OpenDB(connector), nil
	case "pgx", "pgx/v5":
		config, err := ParsePGX(address)
		if err != nil {
			return nil, err
		}
		return stdlib.OpenDB(*config), nil
	}
	return sql.Open(driver, address)
}

// WithDefault adds a parameter to a connection string of either form, unless the string has it. The value must need no quotes.
func WithDefault(address, name, value string) string {
	if !strings.HasPrefix(address, "postgres://") && !strings.HasPrefix(address, "postgresql://") {
		return name + "=" + value + " " + address // the last value counts
	}
	base, query, _ := strings.Cut(address, "?")
	if strings.Contains("&"+query, "&"+name+"=") {
		return address
	}
	return base + "?" + strings.TrimSuffix(name+"="+value+"&"+query, "&")
}

// splitHosts moves a URL's list of hosts into the parameters host and port. lib/pq takes "a:1,b:2" for one name.
func splitHosts(address string) string {
	parsed, err := url.Parse(address)
	if err != nil || !strings.Contains(parsed.Host, ",") || !strings.Contains(parsed.Host[:strings.LastIndex(parsed.Host, ",")], ":") {
		return address
	}
	var hosts, ports []string
	for entry := range strings.SplitSeq(parsed.Host, ",") {
		one := url.URL{Host: entry}
		hosts, ports = append(hosts, one.Hostname()), append(ports, cmp.Or(one.Port(), "5432"))
	}
	query := parsed.Query()
	query.Set("host", strings.Join(hosts, ","))
	query.Set("port", strings.Join(ports, ","))
	parsed.Host, parsed.Path, parsed.RawQuery = "", cmp.Or(parsed.Path, "/"), query.Encode()
	return parsed.String()
}

// ParsePGX parses a connection string for one login with pgx, with the time limits of Connector. It reads the files that the string names.
func ParsePGX(address string) (*pgx.ConnConfig, error) {
	config, err := pgx.ParseConfig(address)
	if err != nil {
		return nil, errUnparsed
	}
	chosen := config.ConnectTimeout != 0
	if err = adapt(config); !chosen {
		skipSilentHosts(&config.Config)
	}
	return config, err
}

// ParsePool is ParsePGX for a pool, whose size and time limits the address may set.
func ParsePool(address string) (*pgxpool.Config, error) {
	config, err := pgxpool.ParseConfig(address)
	if err != nil {
		return nil, errUnparsed
	}
	if config.ConnConfig.ConnectTimeout == 0 {
		config.BeforeConnect = func(_ context.Context, login *pgx.ConnConfig) error {
			skipSilentHosts(&login.Config)
			return nil
		}
	}
	return config, adapt(config.ConnConfig)
}

// adapt makes pgx understand an address that was written for libpq or lib/pq.
func adapt(config *pgx.ConnConfig) error {
	maps.DeleteFunc(config.RuntimeParams, ofADriver)
	// Go's url.Values writes a space as a plus. lib/pq reads it so, and pgx does not.
	if options := config.RuntimeParams["options"]; strings.HasPrefix(options, "-c+") {
		config.RuntimeParams["options"] = strings.ReplaceAll(options, "+", " ")
	}
	dialer, err := takeClientParameters(config.RuntimeParams)
	config.DialFunc, config.ConnectTimeout = dialer.DialContext, cmp.Or(config.ConnectTimeout, connectTimeout)
	return err
}

// takeClientParameters removes libpq's own parameters, which both drivers would send to the server as settings. It returns the
// dialer that they describe. A parameter that demands a protection which the driver lacks stays, so the server refuses it by name.
func takeClientParameters(parameters map[string]string) (*net.Dialer, error) {
	for _, name := range []string{"gssencmode", "channel_binding"} {
		if value := parameters[name]; value == "disable" || value == "prefer" {
			delete(parameters, name)
		}
	}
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
