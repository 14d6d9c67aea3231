package postgres

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/process/guard"
)

// selfTestBound ends a self-test whose library waits in an unexpected place. No self-test uses the network.
const selfTestBound = 5 * time.Second

var selfTests = []func(watermill.LoggerAdapter){
	guard.SelfTest("a handler that waits for a connection of database/sql uses up its attempts", func() bool { return watched(waitForSQL).inSQL.Load() }),
	guard.SelfTest("a handler that waits for a connection of pgxpool uses up its attempts", func() bool {
		config, err := pgxpool.ParseConfig("sslmode=disable")
		return err != nil || watched(waitForPGX(config)).inPGX.Load() // invalid PG variables prove nothing
	}),
	guard.SelfTest("a call of lib/pq that hangs cannot be ended", func() bool { return findsSocket(pq.DialOpen) }),
}

// watched calls wait with a PoolWatch that ends when wait begins to wait. A pool looks at its context once before that.
func watched(wait func(context.Context)) *PoolWatch {
	ctx, cancel := context.WithTimeout(context.Background(), selfTestBound)
	defer cancel()
	w := &PoolWatch{Context: &endsInWait{Context: ctx, end: cancel}}
	wait(w)
	return w
}

type endsInWait struct {
	context.Context //nolint:containedctx // it is a context

	end    func()
	looked atomic.Bool
}

func (c *endsInWait) Done() <-chan struct{} {
	if c.looked.Swap(true) {
		c.end()
	}
	return c.Context.Done()
}

// waitForSQL asks a pool of one connection for another, while it opens the first.
func waitForSQL(ctx context.Context) {
	var db *sql.DB
	db = sql.OpenDB(duringLogin{do: func() { _ = db.PingContext(ctx) }})
	defer db.Close()
	db.SetMaxOpenConns(1)
	_ = db.PingContext(context.WithoutCancel(ctx)) // both calls fail on purpose
}

type duringLogin struct {
	driver.Connector
	do func()
}

func (c duringLogin) Connect(context.Context) (driver.Conn, error) {
	c.do()
	return nil, errors.ErrUnsupported
}

// waitForPGX does the same with pgxpool.
func waitForPGX(config *pgxpool.Config) func(context.Context) {
	return func(ctx context.Context) {
		var pool *pgxpool.Pool
		config.MaxConns, config.MinConns, config.MinIdleConns = 1, 0, 0
		config.BeforeConnect = func(context.Context, *pgx.ConnConfig) error {
			return errors.Join(errors.ErrUnsupported, pool.Ping(ctx))
		}
		pool, err := pgxpool.NewWithConfig(context.WithoutCancel(ctx), config)
		if err == nil {
			defer pool.Close()
			_ = pool.Ping(context.WithoutCancel(ctx))
		}
	}
}

// findsSocket logs in to a pipe that accepts everybody, and looks for that pipe and the server's pid in the connection.
func findsSocket(open func(pq.Dialer, string) (driver.Conn, error)) bool {
	const welcome = "R\x00\x00\x00\x08\x00\x00\x00\x00" + "K\x00\x00\x00\x0c\x00\x00\x00\x07\x00\x00\x00\x00" + "Z\x00\x00\x00\x05I" // ok, pid 7, ready
	client, server := net.Pipe()
	var serving sync.WaitGroup
	defer serving.Wait()
	defer client.Close()
	_ = client.SetDeadline(time.Now().Add(selfTestBound)) // these three fail only when the pipe is closed
	serving.Go(func() { _, _ = io.Copy(io.Discard, server) })
	serving.Go(func() { _, _ = io.WriteString(server, welcome) })
	conn, err := open(dialed{client}, "user=example password=example sslmode=disable target_session_attrs=any")
	return err != nil || linkOf(conn) == link{socket: client, pid: 7} // a login that PG variables prevent proves nothing
}

type dialed struct{ net.Conn }

func (d dialed) Dial(string, string) (net.Conn, error)                       { return d.Conn, nil }
func (d dialed) DialTimeout(string, string, time.Duration) (net.Conn, error) { return d.Conn, nil }
