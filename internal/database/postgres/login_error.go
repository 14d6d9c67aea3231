package postgres

import (
	"errors"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// loginError is a failed login of pgx with a shorter text.
type loginError struct {
	error
	text string
}

func (e loginError) Error() string { return e.text }

func (e loginError) Unwrap() error { return e.error }

// InOneLine lists each cause of a failed login once. pgx has a line for each attempt. With sslmode=prefer, it also lists that a server
// has no TLS, although the attempt without TLS has the cause.
func InOneLine(err error) error {
	login, ok := errors.AsType[*pgconn.ConnectError](err)
	if !ok {
		return err
	}
	optional := !requiresTLS(sslModeOf(login.Config))
	var causes []string
	for line := range strings.SplitSeq(login.Unwrap().Error(), "\n") {
		if _, dial, found := strings.Cut(line, ": dial error: "); found {
			line = dial // it has the address too
		}
		line = strings.Replace(line, "failed to write startup message: write failed: tls: ", "tls: ", 1) // the first write shakes hands
		if !slices.Contains(causes, line) && (!optional || !strings.HasSuffix(line, refusedTLS)) {
			causes = append(causes, line)
		}
	}
	if len(causes) == 0 {
		return err
	}
	return loginError{err, strings.Join(causes, "; ")}
}
