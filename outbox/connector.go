package outbox

import (
	"context"
	"database/sql/driver"
	"fmt"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// ConnectorConfig says how to reach PostgreSQL.
type ConnectorConfig struct {
	// URL is a connection string of lib/pq, pgx or pgxpool. It may also list several hosts with their ports, and have libpq's parameters
	// keepalives, keepalives_idle, keepalives_interval, keepalives_count, tcp_user_timeout, channel_binding, ssl_min_protocol_version and
	// ssl_max_protocol_version. hostaddr may be one address for one host, and gssencmode may be disable or prefer. sslinline and
	// sslmode=pqgo-... work only here. Errors never repeat the string or a part of its password.
	//
	// Name a host, and give each host of a list its port. NewConnector refuses an address that the two drivers take to different servers.
	//
	// A parameter such as host or dbname overrides the URL's own part, unless it is empty. The address overrides a service file, which
	// overrides the environment. But the address cannot lower a service's require or stronger mode. Of two sslmodes in a URL, the
	// stronger wins. ssl=true means at least require, and never lowers a mode.
	//
	// Without an sslmode, the server needs TLS and a trusted certificate. That is verified against sslrootcert or ~/.postgresql/root.crt,
	// or else as with verify-full. TLS is optional only if all hosts are loopback addresses or sockets, and you name no root certificate.
	// If verify-ca has no root certificate, the host name is verified too.
	//
	// The pool_ parameters have no effect here: set the size on your sql.DB. default_query_exec_mode=exec and simple_protocol work
	// like binary_parameters=yes.
	URL string

	// ReadLogin returns the user and password for each connection, so you can replace a password or token while the process runs.
	// An empty value keeps that of URL. It must be safe for concurrent use. The default is the login of URL.
	ReadLogin func(ctx context.Context) (user, password string, err error)
}

// Validate returns an error if URL cannot be parsed, or names a certificate or a service that cannot be read.
func (c ConnectorConfig) Validate() error {
	if err := (postgres.Connector{Address: c.URL}).Validate(); err != nil {
		return fmt.Errorf("URL: %w", err)
	}
	return nil
}

// NewConnector returns a connector for sql.OpenDB whose connections do not wait for a silent server. Millrace limits its own
// calls on every pool. With this connector, your own statements are limited too.
//
// A statement returns at most 2 s after its context has ended, and a login takes at most 10 s for each host. A connection ends
// when the server's host has acknowledged nothing for 30 s. Outside Linux, that holds only while no data is in flight.
//
// If URL has several hosts and no connect_timeout, a login skips a host that is silent for 2 s. It returns to that host only if no
// other host fits.
//
// The driver is lib/pq, or pgx if URL has channel_binding=require, require_auth, sslcertmode, sslpassword or servicefile. It is also pgx
// if URL requires TLS for a list of hosts with a socket, or has a service that lib/pq cannot read. Password files and certificates are
// read for each connection.
func NewConnector(config ConnectorConfig) (driver.Connector, error) {
	if err := config.Validate(); err != nil {
		return nil, fmt.Errorf("outbox: invalid ConnectorConfig: %w", err)
	}
	return postgres.Connector{Address: config.URL, Login: config.ReadLogin}, nil
}
