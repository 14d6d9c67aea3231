package postgres

import (
	"errors"
	"fmt"
	"strings"

	"github.com/lib/pq"
)

// LacksTLS reports whether a login has failed because the server offers no TLS. pgx exports no error for that. With sslmode=prefer, it
// also has that text beside the server's own answer to the login without TLS, which is then the cause.
func LacksTLS(err error) bool {
	return errors.Is(err, pq.ErrSSLNotSupported) || err != nil && State(err) == "" && strings.Contains(err.Error(), "server refused TLS connection")
}

// ExplainTLS adds the remedy if the server offers no TLS.
func ExplainTLS(err error) error {
	if !LacksTLS(err) {
		return err
	}
	return fmt.Errorf("%w: turn TLS on at the server, or add sslmode=disable to its address", err)
}
