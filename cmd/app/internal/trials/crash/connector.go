package crash

import (
	"context"
	"database/sql/driver"
	"encoding/binary"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// connector stands in for a user's pool on lib/pq, and shows its statements to the trigger. On pgx, Millrace would reach past it.
// The lab's relays have no DirectURL, because its connections would bypass this connector.
type connector struct {
	dsn     string
	trigger *trigger
	border  *border
	sockets *sockets // nil, unless PostgreSQL is the broker
}

func (c *connector) Driver() driver.Driver { return &pq.Driver{} }

func (c *connector) Connect(ctx context.Context) (driver.Conn, error) {
	inner, err := postgres.PlainPQ(c.dsn)
	if err != nil {
		return nil, err
	}
	d := &databaseDialer{connector: c}
	inner.Dialer(d)
	opened, err := inner.Connect(ctx)
	if err != nil {
		return nil, err
	}
	if c.sockets != nil {
		c.sockets.add(d.first)
	}
	return &conn{pqConn: opened.(pqConn), socket: d.first, trigger: c.trigger}, nil
}

// databaseDialer remembers the first connection. The driver opens later connections only to cancel statements.
type databaseDialer struct {
	connector *connector
	first     *socket
}

func (d *databaseDialer) Dial(network, address string) (net.Conn, error) {
	return d.DialContext(context.Background(), network, address)
}

func (d *databaseDialer) DialTimeout(network, address string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return d.DialContext(ctx, network, address)
}

func (d *databaseDialer) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	opened, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	s := &socket{Conn: opened, trigger: d.connector.trigger, border: d.connector.border}
	if d.first == nil {
		d.first = s
	}
	return s, nil
}

// pqConn lists the interfaces that a lib/pq connection implements.
type pqConn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ConnPrepareContext
	driver.ExecerContext
	driver.QueryerContext
	driver.Pinger
	driver.SessionResetter
	driver.Validator
	driver.NamedValueChecker
}

// conn is a connection whose statements the trigger sees.
type conn struct {
	pqConn
	socket  *socket
	trigger *trigger
	first   statement // of the transaction
}

func (c *conn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	return watched(c, c.kind(query), func() (driver.Rows, error) { return c.pqConn.QueryContext(ctx, query, args) })
}

func (c *conn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	return watched(c, c.kind(query), func() (driver.Result, error) { return c.pqConn.ExecContext(ctx, query, args) })
}

func (c *conn) BeginTx(ctx context.Context, options driver.TxOptions) (driver.Tx, error) {
	c.first = ""
	began, err := watched(c, beginStatement, func() (driver.Tx, error) { return c.pqConn.BeginTx(ctx, options) })
	if err != nil {
		return nil, err
	}
	return &transaction{Tx: began, conn: c}, nil
}

func (c *conn) kind(query string) statement {
	kind := statementOf(query)
	if c.first == "" {
		c.first = kind
	}
	return kind
}

// transaction shows its commit to the trigger.
type transaction struct {
	driver.Tx
	conn *conn
}

func (t *transaction) Commit() error {
	_, err := watched(t.conn, t.conn.first.commit(), func() (struct{}, error) { return struct{}{}, t.Tx.Commit() })
	return err
}

// raise makes the server answer with a serialization failure.
const raise = `do $$ begin raise exception 'injected by the lab' using errcode = '40001'; end $$`

// watched sends a statement and injects the fault that is due before it, on its answer or after it.
func watched[T any](c *conn, kind statement, send func() (T, error)) (T, error) {
	var none T
	before := c.trigger.due(beforeStatement, kind)
	if c.trigger.disarm() {
		before = c.trigger.now()
	}
	switch before {
	case Reset:
		c.socket.cut()
	case Error:
		_, err := c.pqConn.ExecContext(context.Background(), raise, nil)
		if !kind.isCommit() { // A commit continues: the driver refuses it and rolls back.
			return none, err
		}
	default:
		c.trigger.act(before)
	}
	answer := c.trigger.due(onAnswer, kind)
	if answer == Reset {
		c.socket.lost.Store(true)
	}
	got, err := send()
	if err != nil {
		return got, err
	}
	switch answer {
	case Error: // The driver returns this when the server shuts down.
		c.socket.cut()
		return none, driver.ErrBadConn
	default:
		c.trigger.act(answer)
	}
	if c.trigger.counts(afterStatement, kind) {
		c.trigger.arm()
	}
	return got, nil
}

// produceRequest is the API key of Kafka's Produce request.
const produceRequest = 0

// socket is a connection to PostgreSQL or Kafka that can get lost, and whose reads and writes can be counted.
type socket struct {
	net.Conn
	trigger *trigger
	border  *border

	lost     atomic.Bool // drop the next answer
	produced atomic.Bool // records were sent and not answered
}

func (s *socket) Read(b []byte) (int, error) {
	s.border.cross()
	n, err := s.Conn.Read(b)
	s.border.cross()
	if n > 0 && s.produced.CompareAndSwap(true, false) {
		switch action := s.trigger.due(onProduced, ""); action {
		case Reset:
			s.lost.Store(true)
		default:
			s.trigger.act(action)
		}
	}
	if n > 0 && s.lost.Load() {
		s.cut()
		return 0, &net.OpError{Op: "read", Net: "tcp", Err: syscall.ECONNRESET}
	}
	return n, err
}

func (s *socket) Write(b []byte) (int, error) {
	if len(b) > 6 && binary.BigEndian.Uint32(b) == uint32(len(b)-4) && binary.BigEndian.Uint16(b[4:]) == produceRequest { //nolint:gosec // a request's size
		s.produced.Store(true)
	}
	s.border.cross()
	n, err := s.Conn.Write(b)
	s.border.cross()
	return n, err
}

// cut resets the connection.
func (s *socket) cut() {
	if tcp, ok := s.Conn.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0)
	}
	_ = s.Close()
}

// sockets holds the open connections of a client.
type sockets struct {
	mu   sync.Mutex
	open map[*socket]bool
}

func (s *sockets) add(one *socket) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open == nil {
		s.open = map[*socket]bool{}
	}
	s.open[one] = true
}

// cut resets all of them.
func (s *sockets) cut() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for one := range s.open {
		one.cut()
	}
	clear(s.open)
}
