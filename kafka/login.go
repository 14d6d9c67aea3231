package kafka

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/aws"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/millrace-go/millrace/internal/format/connstring"
	"github.com/millrace-go/millrace/internal/process/guard"
)

// These are the values of SASL.Mechanism. SASLPlain sends the password itself, so it needs TLS: see Connection.AllowClearText.
const (
	SASLPlain       = "PLAIN"
	SASLScramSHA256 = "SCRAM-SHA-256"
	SASLScramSHA512 = "SCRAM-SHA-512"

	// SASLOAuthBearer sends the password as a bearer token, and takes no Username. It needs TLS, like SASLPlain. Tokens expire, so
	// return the current one from Connection.ReadPassword.
	SASLOAuthBearer = "OAUTHBEARER"

	// SASLAWSMSKIAM logs in to Amazon MSK. Username is the access key id, and the password is the secret access key. The region
	// comes from the broker's host name, or else from the variable AWS_REGION. For a role, use the module kafka/mskiam.
	SASLAWSMSKIAM = "AWS_MSK_IAM"
)

// SASL says how to log in to the brokers. The zero value means no login. Printing a SASL never shows the password.
type SASL struct {
	Mechanism string
	Username  string
	Password  string `json:"-"`
}

// String returns the fields with the password hidden.
func (s SASL) String() string {
	password := ""
	if s.Password != "" {
		password = "***"
	}
	return fmt.Sprintf("{Mechanism:%s Username:%s Password:%s}", s.Mechanism, s.Username, password)
}

// GoString hides the password from %#v.
func (s SASL) GoString() string { return "kafka.SASL" + s.String() }

func (c Connection) validateLogin() error {
	s := c.SASL
	if s == (SASL{}) && c.ReadPassword == nil {
		return nil
	}
	if c.Login != nil {
		return errors.New("Login: it replaces SASL and ReadPassword, so leave them out")
	}
	var errs []error
	if c.mechanism() == nil {
		errs = append(errs, fmt.Errorf("SASL.Mechanism: %q is none of %s, %s, %s, %s and %s; set Login for another mechanism",
			s.Mechanism, SASLPlain, SASLScramSHA256, SASLScramSHA512, SASLOAuthBearer, SASLAWSMSKIAM))
	}
	switch bearer := s.Mechanism == SASLOAuthBearer; {
	case bearer && s.Username != "":
		errs = append(errs, errors.New("SASL.Username: leave it out, because the token of OAUTHBEARER names the user"))
	case !bearer && s.Username == "":
		errs = append(errs, errors.New("SASL.Username: missing"))
	}
	if s.Password == "" && c.ReadPassword == nil {
		errs = append(errs, errors.New("SASL.Password: missing"))
	}
	return errors.Join(errs...)
}

// checkClearText refuses a login that would send its secret unencrypted to a broker on another machine.
func (c Connection) checkClearText(brokers ...string) error {
	m := c.mechanism()
	if m == nil || m.Name() != SASLPlain && m.Name() != SASLOAuthBearer || c.TLS != nil || c.ReadTLS != nil || c.AllowClearText {
		return nil
	}
	for _, broker := range brokers {
		if !connstring.Loopback(broker) {
			return fmt.Errorf("TLS: missing, so %s would send its secret to %s in clear text: set TLS, or AllowClearText if the network is safe", m.Name(), broker)
		}
	}
	return nil
}

// mechanism returns nil if the connection names no known mechanism.
func (c Connection) mechanism() sasl.Mechanism {
	switch c.SASL.Mechanism {
	case SASLPlain:
		return plain.Plain(func(ctx context.Context) (plain.Auth, error) {
			password, err := c.password(ctx)
			return plain.Auth{User: c.SASL.Username, Pass: password}, err
		})
	case SASLScramSHA256:
		return scram.Sha256(c.scramAuth)
	case SASLScramSHA512:
		return scram.Sha512(c.scramAuth)
	case SASLOAuthBearer:
		return oauth.Oauth(func(ctx context.Context) (oauth.Auth, error) {
			token, err := c.password(ctx)
			return oauth.Auth{Token: strings.TrimPrefix(strings.TrimSpace(token), "Bearer ")}, err
		})
	case SASLAWSMSKIAM:
		return aws.ManagedStreamingIAM(func(ctx context.Context) (aws.Auth, error) {
			key, err := c.password(ctx)
			return aws.Auth{AccessKey: strings.TrimSpace(c.SASL.Username), SecretKey: strings.TrimSpace(key)}, err
		})
	}
	return c.Login
}

func (c Connection) scramAuth(ctx context.Context) (scram.Auth, error) {
	password, err := c.password(ctx)
	return scram.Auth{User: c.SASL.Username, Pass: password}, err
}

func (c Connection) password(ctx context.Context) (string, error) {
	if c.ReadPassword == nil {
		return c.SASL.Password, nil
	}
	password, err := c.ReadPassword(ctx)
	if err != nil {
		return "", fmt.Errorf("read the SASL password: %w", err)
	}
	return password, nil
}

// sharedLogin hides a mechanism's Close method. franz-go would call it when the first of many clients ends. It also guards the
// mechanism, which franz-go calls on its own goroutines.
type sharedLogin struct {
	sasl.Mechanism

	check  func(brokers ...string) error // the cluster may name other brokers than those that Validate has seen
	logger watermill.LoggerAdapter
}

// Authenticate names the mechanism in its error.
func (l sharedLogin) Authenticate(ctx context.Context, host string) (session sasl.Session, first []byte, err error) {
	if err := l.check(host); err != nil {
		return nil, nil, err
	}
	err = guard.Call(l.logger, "Login or ReadPassword", func() (err error) {
		session, first, err = l.Mechanism.Authenticate(ctx, host)
		return err
	})
	if err != nil {
		return nil, nil, fmt.Errorf("log in with %s: %w", l.Name(), err)
	}
	return guardedSession{session, l.logger}, first, nil
}

type guardedSession struct {
	session sasl.Session
	logger  watermill.LoggerAdapter
}

// Challenge implements sasl.Session.
func (s guardedSession) Challenge(answer []byte) (done bool, next []byte, err error) {
	err = guard.Call(s.logger, "Login", func() (err error) {
		done, next, err = s.session.Challenge(answer)
		return err
	})
	return done, next, err
}
