//go:build gate

package router_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/router"
)

// otherDriver is lib/pq in a form that Millrace cannot recognise. Its ExecContext passes errors through change.
type otherDriver struct {
	dsn    string
	change func(error) error
}

type pqConn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ExecerContext
}

func (d otherDriver) Driver() driver.Driver                        { return d }
func (d otherDriver) Connect(context.Context) (driver.Conn, error) { return d.Open(d.dsn) }

func (d otherDriver) Open(dsn string) (driver.Conn, error) {
	conn, err := pq.Driver{}.Open(dsn)
	if err != nil {
		return nil, err
	}
	return otherConn{func() pqConn { return conn.(pqConn) }, d.change}, nil
}

type otherConn struct {
	hidden func() pqConn
	change func(error) error
}

func (c otherConn) Prepare(query string) (driver.Stmt, error) { return c.hidden().Prepare(query) }
func (c otherConn) Close() error                              { return c.hidden().Close() }
func (c otherConn) Begin() (driver.Tx, error)                 { return nil, errors.ErrUnsupported }

func (c otherConn) BeginTx(ctx context.Context, options driver.TxOptions) (driver.Tx, error) {
	return c.hidden().BeginTx(ctx, options)
}

func (c otherConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	result, err := c.hidden().ExecContext(ctx, query, args)
	if err != nil {
		return nil, c.change(err)
	}
	return result, nil
}

func TestOnlyADriverThatHidesTheSQLStateIsNamedAtTheStart(t *testing.T) {
	t.Parallel()
	_, dsn := testkit.MigratedDatabase(t)
	broker := func() message.Publisher { return gochannel.NewGoChannel(gochannel.Config{}, nil) }
	runRouter := func(consumeOnly bool) func(*sql.DB, watermill.LoggerAdapter) {
		return func(db *sql.DB, log watermill.LoggerAdapter) {
			r, err := router.New(db, router.Config{Publisher: broker(), ConsumeOnly: consumeOnly}, log)
			require.NoError(t, err)
			ended := make(chan error, 1)
			go func() { ended <- r.Run(t.Context()) }()
			<-r.Running()
			require.NoError(t, errors.Join(r.Close(), <-ended))
		}
	}
	for name, start := range map[string]func(*sql.DB, watermill.LoggerAdapter){
		"router": runRouter(false), "router without a relay": runRouter(true),
		"relay": func(db *sql.DB, log watermill.LoggerAdapter) {
			f, err := forwarder.NewForwarder(db, broker(), forwarder.Config{}, log)
			require.NoError(t, err)
			_, err = f.RunOnce(t.Context(), 1)
			require.NoError(t, errors.Join(err, f.Close()))
		},
		"Dedup": func(db *sql.DB, log watermill.LoggerAdapter) {
			_, err := middleware.Dedup{DB: db, Consumer: "mails", NoPrepare: true, Logger: log}.Middleware(message.PassthroughHandler)(event.New("paid", nil))
			require.ErrorIs(t, err, delivery.ErrNoOutbox)
		},
	} {
		for want, change := range []func(error) error{
			func(err error) error { return err },
			func(err error) error { return errors.New(err.Error()) },
		} {
			db, log := sql.OpenDB(otherDriver{dsn, change}), watermill.NewCaptureLogger()
			start(db, log)
			require.NoError(t, db.Close())
			named := 0
			for _, line := range log.Captured()[watermill.ErrorLogLevel] {
				if strings.Contains(line.Msg, "driver is not supported") {
					named++
					require.ErrorContains(t, line.Err, "lib/pq")
				}
			}
			require.Equal(t, want, named, name)
		}
	}
}
