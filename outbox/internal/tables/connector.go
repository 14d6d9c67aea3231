package tables

import (
	"bufio"
	"context"
	"database/sql/driver"
	"errors"
	"io"
	"maps"
	"net"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// readBuffer is the size of one read from the socket. The driver's 8 KiB would need many system calls for thousands of events.
const readBuffer = 64 << 10

var directSettings = map[string]string{
	"client_encoding": "UTF8", // by default, pgx gets text in the database's encoding
	"plan_cache_mode": "force_generic_plan",
	"jit":             "off", // compiling takes longer than running
	// A plan made for an empty table would still scan the whole table when it has millions of rows.
	"enable_seqscan": "off", "enable_bitmapscan": "off",
	// A serializable read would lock what it reads, and could fail the application's transactions.
	"default_transaction_isolation": "read committed",
}

// connector opens the connection of Direct, and remembers its socket. It opens no connection during a write: database/sql repeats a
// statement whose connection has ended, although the server may have committed it.
type connector struct {
	address string
	before  postgres.BeforeConnect
	socket  atomic.Pointer[net.Conn]
	writes  atomic.Int32 // that are running
}

func (*connector) Driver() driver.Driver { return stdlib.GetDefaultDriver() }

func (c *connector) Connect(ctx context.Context) (driver.Conn, error) {
	if c.writes.Load() > 0 {
		return nil, errors.New("the connection has ended during a write")
	}
	config, err := postgres.PrepareLogin(ctx, c.address, c.before)
	if err != nil {
		return nil, err
	}
	maps.Copy(config.RuntimeParams, directSettings)
	build := config.BuildFrontend
	config.BuildFrontend = func(r io.Reader, w io.Writer) *pgproto3.Frontend { return build(bufio.NewReaderSize(r, readBuffer), w) }
	noPing := stdlib.OptionShouldPing(func(context.Context, stdlib.ShouldPingParams) bool { return false })
	conn, err := stdlib.GetConnector(*config, noPing).Connect(ctx)
	if err != nil {
		return nil, err
	}
	opened := postgres.PGX(conn)
	opened.TypeMap().RegisterType(&pgtype.Type{Name: "bytea", OID: pgtype.ByteaOID, Codec: lentBytes{}})
	socket := opened.PgConn().Conn()
	c.socket.Store(&socket)
	return conn, nil
}

func (c *connector) cut() {
	if socket := c.socket.Load(); socket != nil {
		postgres.Cut(*socket)
	}
}

// lentBytes saves a copy of each event. database/sql lets a driver reuse a row's bytes for the next row.
type lentBytes struct{ pgtype.ByteaCodec }

func (l lentBytes) PlanScan(m *pgtype.Map, oid uint32, format int16, target any) pgtype.ScanPlan {
	if _, ok := target.(*[]byte); ok && format == pgtype.BinaryFormatCode {
		return l
	}
	return l.ByteaCodec.PlanScan(m, oid, format, target)
}

func (lentBytes) Scan(src []byte, target any) error {
	*target.(*[]byte) = src
	return nil
}
