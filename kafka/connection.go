package kafka

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"

	"github.com/millrace-go/millrace/internal/process/guard"
)

// Connection says how to reach the brokers.
type Connection struct {
	// Brokers lists one or more addresses of the cluster as host:port. The client learns the other addresses from them. Required.
	// Spaces around an address are ignored.
	Brokers []string

	// ClientID names this process in the brokers' logs and quotas. Default: "millrace".
	ClientID string

	// TLS encrypts the connections. Default: nil, no encryption.
	TLS *tls.Config

	// AllowClearText says that the connections need no TLS, like sslmode=disable for PostgreSQL. PLAIN and OAUTHBEARER send their
	// secret as it is. So without TLS and this field, they log in only at loopback addresses. Set it too if your Dialer encrypts.
	AllowClearText bool

	// SASL logs in to the brokers. Default: no login.
	SASL SASL

	// ReadPassword returns the SASL password for each login, so you can replace a password or token while the process runs. It
	// must be safe for concurrent use. Default: nil, SASL.Password is used.
	ReadPassword func(ctx context.Context) (string, error)

	// Login logs in with any franz-go mechanism, in place of SASL and ReadPassword. Use it for OAUTHBEARER with extensions, for
	// Kerberos, or for AWS roles (module kafka/mskiam). Many clients share it, so it must be safe for concurrent use, and none of
	// them closes it. Default: nil.
	Login sasl.Mechanism

	// ReadTLS returns the TLS settings for each connection, so you can replace certificates while the process runs. It must be
	// safe for concurrent use. Default: nil, TLS is used.
	ReadTLS func(ctx context.Context) (*tls.Config, error)

	// Dialer opens each connection to a broker's host:port. Set it to use a proxy, or to observe or disturb connections. If TLS
	// is set, the handshake runs on the connection that Dialer returns. Dialer must be safe for concurrent use and must return
	// when ctx ends. Default: nil, plain TCP.
	Dialer func(ctx context.Context, network, address string) (net.Conn, error)
}

func (c *Connection) setDefaults() {
	c.ClientID = cmp.Or(c.ClientID, "millrace")
}

// addresses returns Brokers without the spaces that remain when a list such as "a:1, b:2" is split at its commas.
func (c Connection) addresses() []string {
	addresses := make([]string, len(c.Brokers))
	for i, broker := range c.Brokers {
		addresses[i] = strings.TrimSpace(broker)
	}
	return addresses
}

// Validate returns an error that names every invalid field.
func (c Connection) Validate() error {
	var errs []error
	if len(c.Brokers) == 0 {
		errs = append(errs, errors.New("Brokers: missing"))
	}
	for _, broker := range c.addresses() {
		host, port, err := net.SplitHostPort(broker)
		if err != nil || host == "" || port == "" {
			errs = append(errs, fmt.Errorf("Brokers: %q is not host:port", broker))
		}
	}
	return errors.Join(append(errs, c.validateLogin(), c.checkClearText(c.addresses()...))...)
}

// NewClient returns a plain franz-go client for this connection, with your options added. Use it for work that Publisher and
// Subscriber do not cover, such as reading raw records. NewClient does not connect, and you must close the client. A nil logger
// logs nothing.
func (c Connection) NewClient(logger watermill.LoggerAdapter, options ...kgo.Opt) (*kgo.Client, error) {
	if err := c.Validate(); err != nil {
		return nil, fmt.Errorf("kafka: client: %w", err)
	}
	client, err := kgo.NewClient(append(c.Options(logger), options...)...)
	if err != nil {
		return nil, fmt.Errorf("kafka: client: %w", err)
	}
	return client, nil
}

// Options returns the franz-go options of this connection, for code that creates its own clients. A nil logger logs nothing.
func (c Connection) Options(logger watermill.LoggerAdapter) []kgo.Opt {
	c.setDefaults()
	if logger == nil {
		logger = watermill.NopLogger{}
	}
	options := []kgo.Opt{
		kgo.SeedBrokers(c.addresses()...),
		kgo.ClientID(c.ClientID),
		kgo.WithLogger(clientLogger{logger, &failures{}}),
		kgo.DisableClientMetrics(),
	}
	switch {
	case c.Dialer != nil || c.ReadTLS != nil:
		options = append(options, kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
			return guard.Ask(logger, "Dialer or ReadTLS", func() (net.Conn, error) { return c.dial(ctx, network, address) })
		}))
	case c.TLS != nil:
		options = append(options, kgo.DialTLSConfig(c.TLS))
	}
	if mechanism := c.mechanism(); mechanism != nil {
		options = append(options, kgo.SASL(sharedLogin{mechanism, c.checkClearText, logger}))
	}
	return options
}

// dialTimeout limits opening a connection, with its TLS handshake. It is franz-go's own default.
const dialTimeout = 10 * time.Second

// dial opens a connection with the user's Dialer and ReadTLS.
func (c Connection) dial(ctx context.Context, network, address string) (net.Conn, error) {
	if c.Dialer == nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, dialTimeout)
		defer cancel()
		c.Dialer = new(net.Dialer).DialContext
	}
	if c.ReadTLS != nil {
		var err error
		if c.TLS, err = c.ReadTLS(ctx); err != nil {
			return nil, fmt.Errorf("read the TLS settings: %w", err)
		}
		if c.TLS == nil {
			return nil, errors.New("ReadTLS returned nil")
		}
	}
	plain, err := c.Dialer(ctx, network, address)
	if err != nil || c.TLS == nil {
		return plain, err
	}
	config := c.TLS.Clone()
	if config.ServerName == "" {
		if config.ServerName, _, err = net.SplitHostPort(address); err != nil {
			return nil, errors.Join(err, plain.Close())
		}
	}
	secured := tls.Client(plain, config)
	if err := secured.HandshakeContext(ctx); err != nil {
		return nil, errors.Join(err, plain.Close())
	}
	return secured, nil
}

// clientLogger forwards franz-go's log. Warnings become Debug, because most are about connections that franz-go reopens itself. A
// failure that this package cannot repair reaches the caller as an error.
type clientLogger struct {
	logger watermill.LoggerAdapter
	logged *failures
}

func (clientLogger) Level() kgo.LogLevel { return kgo.LogLevelInfo }

func (l clientLogger) Log(level kgo.LogLevel, text string, keyvals ...any) {
	fields := watermill.LogFields{}
	for i := 0; i+1 < len(keyvals); i += 2 {
		fields[fmt.Sprint(keyvals[i])] = keyvals[i+1]
	}
	if level == kgo.LogLevelError && l.logged.worthLogging(text, fields) {
		l.logger.Error("Kafka client", errors.New(text), fields)
		return
	}
	l.logger.Debug("Kafka client: "+text, fields)
}
