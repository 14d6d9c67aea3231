package postgres

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"

	"github.com/millrace-go/millrace/internal/format/connstring"
)

// DoubtfulLoginError is a failed login with an address whose host, database or parameters may be a part of its password. Drivers and
// servers quote those, so never print Cause.
type DoubtfulLoginError struct {
	Cause error
	doubt error
}

func (e *DoubtfulLoginError) Error() string {
	return fmt.Sprintf("no login at the database (%s); the details may quote a part of the password, so they are left out: %s", DescribePeer(e.Cause), e.doubt)
}

func (e *DoubtfulLoginError) Unwrap() error { return e.Cause }

// ExplainLogin makes the error of a login with that address safe to print, and adds the remedy if TLS is the cause. err may be nil.
// After one login has succeeded, the address is known to be right, and later errors need no hiding.
func ExplainLogin(address string, err error) error {
	if err == nil {
		return nil
	}
	err = explainTLSAt(address, err)
	parsed, malformed := connstring.Parse(address)
	if doubt := errors.Join(malformed, parsed.Doubt); doubt != nil {
		return &DoubtfulLoginError{Cause: err, doubt: doubt}
	}
	return err
}

// hidingConnector applies ExplainLogin to a driver's own connector.
type hidingConnector struct {
	driver.Connector
	address string
}

func (c hidingConnector) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	return conn, ExplainLogin(c.address, err)
}
