package login

import (
	"bytes"
	"context"
	"fmt"
	"os/exec"
	"time"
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
			failure = err
			if err != nil {
				due = now.Add(fetchPause)
			} else {
				secret = fresh
				due = now.Add(min(lifetime/2, maxReuse))
				expires = now.Add(lifetime)
			}
		}
		if failure != nil && !time.Now().Before(expires) {
			return "", failure
		}
		return secret, nil
	}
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
