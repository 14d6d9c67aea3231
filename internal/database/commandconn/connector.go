// Package commandconn opens the connections of the millrace command.
package commandconn

import (
	"context"
	"database/sql/driver"
	"errors"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// Connector opens connections with pgx. They work behind a pooler in transaction mode, and their
// statements end at most postgres.Grace after their context. It reads the address as postgres.ParsePool does, with its files, for each connection.
type Connector struct {
	Address string
	Login   postgres.ReadLogin
}

// Driver implements driver.Connector.
func (Connector) Driver() driver.Driver { return stdlib.GetDefaultDriver() }

// Connect implements driver.Connector.
func (c Connector) Connect(ctx context.Context) (driver.Conn, error) {
	config, err := postgres.PrepareLogin(ctx, c.Address, func(ctx context.Context, config *pgx.ConnConfig) error {
		return errors.Join(c.Login.Into(ctx, &config.User, &config.Password), postgres.UseStandardText(config.RuntimeParams))
	})
	if err != nil {
		return nil, err
	}
	// This mode leaves nothing in a session. The mode exec does so too, but cannot read bytes if bytea_output is escape.
	config.DefaultQueryExecMode, config.DescriptionCacheCapacity = pgx.QueryExecModeCacheDescribe, descriptions
	// By default, pgx cancels a statement in the background. An interrupted command would exit first, and leave the statement running.
	config.BuildContextWatcherHandler = func(conn *pgconn.PgConn) ctxwatch.Handler {
		return &pgconn.CancelRequestContextWatcherHandler{Conn: conn, DeadlineDelay: postgres.Grace}
	}
	opened, err := stdlib.GetConnector(*config).Connect(ctx)
	if err != nil {
		return nil, postgres.ExplainLogin(c.Address, postgres.InOneLine(err))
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
