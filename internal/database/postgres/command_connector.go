package postgres

import (
	"context"
	"database/sql/driver"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/stdlib"
)

// CommandConnector opens the connections of the millrace command, with pgx. They work behind a pooler in transaction mode, and their
// statements end at most Grace after their context. It reads the address as ParsePool does, with its files, for each connection.
type CommandConnector struct {
	Address string
	Login   ReadLogin
}

// Driver implements driver.Connector.
func (CommandConnector) Driver() driver.Driver { return stdlib.GetDefaultDriver() }

// Connect implements driver.Connector.
func (c CommandConnector) Connect(ctx context.Context) (driver.Conn, error) {
	config, err := PrepareLogin(ctx, c.Address, func(ctx context.Context, config *pgx.ConnConfig) error {
		return errors.Join(c.Login.Into(ctx, &config.User, &config.Password), useStandardText(config.RuntimeParams))
	})
	if err != nil {
		return nil, err
	}
	// This mode leaves nothing in a session. The mode exec does so too, but cannot read bytes if bytea_output is escape.
	config.DefaultQueryExecMode, config.DescriptionCacheCapacity = pgx.QueryExecModeCacheDescribe, descriptions
	// By default, pgx cancels a statement in the background. An interrupted command would exit first, and leave the statement running.
	config.BuildContextWatcherHandler = func(conn *pgconn.PgConn) ctxwatch.Handler {
		return &pgconn.CancelRequestContextWatcherHandler{Conn: conn, DeadlineDelay: Grace}
	}
	opened, err := stdlib.GetConnector(*config).Connect(ctx)
	if err != nil {
		return nil, ExplainLogin(c.Address, inOneLine(err))
	}
	conn := commandConn{opened.(*stdlib.Conn)}
	inUTC := &pgtype.TimestamptzCodec{ScanLocation: time.UTC} // so that output does not depend on the operator's machine
	conn.Conn().TypeMap().RegisterType(&pgtype.Type{Name: "timestamptz", OID: pgtype.TimestamptzOID, Codec: inUTC})
	return conn, nil
}

// descriptions is pgx's default size of that cache. An address that is shared with a service may turn the cache off.
const descriptions = 512

// commandConn embeds through stdlibConnection, so that the field does not hide the method Conn.
type commandConn struct{ *stdlibConnection }

type stdlibConnection = stdlib.Conn

// CheckNamedValue sends numbers and arrays as text, which the server reads as any type. pgx would refuse a number for a parameter of
// the type text, and would parse an array only to encode it again.
func (commandConn) CheckNamedValue(argument *driver.NamedValue) error {
	value, err := driver.DefaultParameterConverter.ConvertValue(argument.Value)
	if err != nil {
		return nil //nolint:nilerr // pgx knows more types, such as slices, and reports the others
	}
	switch v := value.(type) {
	case int64:
		value = strconv.FormatInt(v, 10)
	case float64:
		value = strconv.FormatFloat(v, 'f', -1, 64)
	case bool:
		value = strconv.FormatBool(v)
	}
	argument.Value = value
	return nil
}

// loginError is a failed login of pgx with a shorter text.
type loginError struct {
	error
	text string
}

func (e loginError) Error() string { return e.text }

func (e loginError) Unwrap() error { return e.error }

// inOneLine lists each cause of a failed login once. pgx has a line for each attempt. With sslmode=prefer, it also lists that a server
// has no TLS, although the attempt without TLS has the cause.
func inOneLine(err error) error {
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
