package login

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"strings"
	"time"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"

	"github.com/millrace-go/millrace/config"
)

const (
	// fetchTimeout is below the 10 s that a command waits for a broker, so its message names the source that hangs.
	fetchTimeout = 8 * time.Second
	// fetchPause follows a failed fetch. Without it, each waiting connection would fetch again.
	fetchPause = 2 * time.Second
	// assumedLifetime applies when the source names no lifetime.
	assumedLifetime = time.Minute
	// maxReuse limits how long a revoked token is offered to the brokers.
	maxReuse = 10 * time.Minute
	// maxOutput limits a command's output, in bytes.
	maxOutput = 64 << 10
)

// source fetches a secret.
type source func(context.Context) (secret string, lifetime time.Duration, err error)

// cached shares a secret between connections, and fetches another after half of its lifetime. While fetching fails, it returns
// the last secret until that expires.
func cached(fetch source) func(context.Context) (string, error) {
	var (
		turn         = make(chan struct{}, 1) // a token that guards the other variables
		secret       string
		failure      error
		due, expires time.Time
	)
	return func(ctx context.Context) (string, error) {
		select {
		case turn <- struct{}{}:
			defer func() { <-turn }()
		case <-ctx.Done():
			return "", ctx.Err()
		}
		if !time.Now().Before(due) {
			limited, cancel := context.WithTimeout(ctx, fetchTimeout)
			defer cancel()
			fresh, lifetime, err := fetch(limited)
			if ctx.Err() != nil { // one client has closed, which must not fail the others
				return "", ctx.Err()
			}
			now := time.Now()
			if failure, due = err, now.Add(fetchPause); err == nil {
				secret, due, expires = fresh, now.Add(min(lifetime/2, maxReuse)), now.Add(lifetime)
			}
		}
		if failure != nil && !time.Now().Before(expires) {
			return "", failure
		}
		return secret, nil
	}
}

// fromEndpoint uses OAuth's client credentials grant.
func fromEndpoint(c config.SASL, readPassword func(context.Context) (string, error)) source {
	client := &http.Client{
		Transport: &http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true},
		// A redirect could carry the client's secret to another host.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	return func(ctx context.Context) (string, time.Duration, error) {
		password, err := readPassword(ctx)
		if err != nil {
			return "", 0, err
		}
		grant := clientcredentials.Config{ClientID: c.Username, ClientSecret: password, TokenURL: c.TokenURL, Scopes: strings.Fields(c.Scope)}
		token, err := grant.Token(context.WithValue(ctx, oauth2.HTTPClient, client))
		switch {
		case err != nil:
			return "", 0, endpointError(err)
		case token.Expiry.IsZero():
			return token.AccessToken, assumedLifetime, nil
		}
		return token.AccessToken, time.Until(token.Expiry), nil
	}
}

// endpointError leaves out the answer's text, which may repeat the client's secret.
func endpointError(err error) error {
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return &Error{"kafka.sasl.token_url: check the host name, or name the endpoint's certificate authority in SSL_CERT_FILE", err}
	}
	answer, ok := errors.AsType[*oauth2.RetrieveError](err)
	if !ok {
		return &Error{cause: err}
	}
	status := answer.Response.StatusCode
	err = fmt.Errorf("the token endpoint answers with status %d and error %.40q", status, answer.ErrorCode)
	if status >= http.StatusInternalServerError || status == http.StatusTooManyRequests {
		return &Error{cause: err}
	}
	return &Error{"check kafka.sasl.token_url, kafka.sasl.username, kafka.sasl.password and kafka.sasl.scope", err}
}

// fromCommand runs a program without a shell. Its errors quote no output, which may hold secrets.
func fromCommand(words []string) source {
	return func(ctx context.Context) (string, time.Duration, error) {
		var printed output
		command := exec.CommandContext(ctx, words[0], words[1:]...) //nolint:gosec // the operator's own setting
		command.Stdout, command.WaitDelay = &printed, time.Second
		switch err := command.Run(); {
		case err == nil:
			return printed.buffer.String(), assumedLifetime, nil
		case ctx.Err() != nil:
			return "", 0, &Error{cause: fmt.Errorf("%q did not end within %s", words[0], fetchTimeout)}
		default:
			return "", 0, &Error{"kafka.sasl.command: run it yourself to see why it fails; quotes and pipes need a script", fmt.Errorf("run %q: %w", words[0], err)}
		}
	}
}

type output struct{ buffer bytes.Buffer }

// Write refuses more than maxOutput bytes.
func (o *output) Write(p []byte) (int, error) {
	if o.buffer.Len()+len(p) > maxOutput {
		return 0, fmt.Errorf("the output exceeds %d bytes", maxOutput)
	}
	return o.buffer.Write(p)
}
