package postgres

// Both drivers try the hosts of an address one after the other, so a lost first host would cost each login its whole time limit.
// Unless the address has connect_timeout, a login therefore has two rounds. The first skips each host that stays silent for firstAnswer.
// If that round finds no server, the second gives each host the whole limit, so a slow host still connects.
// Without target_session_attrs, the first round accepts no standby after a skip, because the skipped host may be a slow primary.

import (
	"context"
	"database/sql/driver"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/lib/pq"
)

const firstAnswer = 2 * time.Second

// skipSilentHosts prepares a configuration of pgx for one login in two rounds.
func skipSilentHosts(config *pgconn.Config) {
	first := &pgconn.FallbackConfig{Host: config.Host, Port: config.Port, TLSConfig: config.TLSConfig}
	dials := 1 // with sslmode=prefer, each host also has a fallback without TLS
	for _, f := range config.Fallbacks {
		if f.Host == first.Host && f.Port == first.Port {
			dials++
		}
	}
	if len(config.Fallbacks) < dials { // a single host
		return
	}
	r := &rounds{dial: config.DialFunc, dials: dials}
	config.DialFunc, config.Fallbacks = r.DialContext, slices.Concat(config.Fallbacks, []*pgconn.FallbackConfig{first}, config.Fallbacks)
	if config.ValidateConnect == nil {
		config.ValidateConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
			if r.hasSkipped() {
				return pgconn.ValidateConnectTargetSessionAttrsPrimary(ctx, conn)
			}
			return nil
		}
	}
}

// connectPQ runs both rounds with lib/pq, whose connector must dial through r.
func (r *rounds) connectPQ(ctx context.Context, connector *pq.Connector, wanted pq.TargetSessionAttrs) (driver.Conn, error) {
	conn, err := connector.Connect(ctx)
	if !r.hasSkipped() {
		return conn, err
	}
	if err == nil {
		if wanted != "" && wanted != pq.TargetSessionAttrsAny || isPrimary(ctx, conn) {
			return conn, nil
		}
		_ = conn.Close() // the second round opens another connection
	}
	r.mu.Lock()
	r.patient = true
	r.mu.Unlock()
	return connector.Connect(ctx)
}

// isPrimary sends no cancel request, because the end of ctx closes the socket of a login.
func isPrimary(ctx context.Context, conn driver.Conn) bool {
	rows, err := Affected(conn.(driver.ExecerContext).ExecContext(context.WithoutCancel(ctx), "select 1 where not pg_is_in_recovery()", nil))
	return err == nil && rows == 1
}

// rounds dials for one login.
type rounds struct {
	dial  func(ctx context.Context, network, address string) (net.Conn, error)
	dials int // the most that the driver makes for one host in one round

	mu      sync.Mutex
	visits  []*visit // of the first round
	patient bool     // each host gets the whole limit, as in the second round
}

// visit is one host's time in the first round.
type visit struct {
	address  string
	deadline time.Time
	dials    int
	answered atomic.Bool
}

func (r *rounds) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	t := r.visitOf(address)
	if t == nil || t.answered.Load() {
		return r.dial(ctx, network, address)
	}
	ctx, cancel := context.WithDeadline(ctx, t.deadline)
	defer cancel()
	conn, err := r.dial(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return &awaitedConn{conn, t, time.AfterFunc(time.Until(t.deadline), func() { Cut(conn) })}, nil
}

// visitOf returns nil in the second round.
func (r *rounds) visitOf(address string) *visit {
	r.mu.Lock()
	defer r.mu.Unlock()
	at := slices.IndexFunc(r.visits, func(t *visit) bool { return t.address == address })
	// The second round can begin with the last host of the first, because pgx leaves out names that do not resolve.
	if r.patient = r.patient || at >= 0 && (at < len(r.visits)-1 || r.visits[at].dials == r.dials); r.patient {
		return nil
	}
	if at < 0 {
		r.visits = append(r.visits, &visit{address: address, deadline: time.Now().Add(firstAnswer)})
	}
	t := r.visits[len(r.visits)-1]
	t.dials++
	return t
}

// hasSkipped reports whether this is the first round, and a host has not answered in time.
func (r *rounds) hasSkipped() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.patient && slices.ContainsFunc(r.visits, func(t *visit) bool { return !t.answered.Load() && !time.Now().Before(t.deadline) })
}

// awaitedConn is closed at the end of its visit, unless the server has sent a byte.
type awaitedConn struct {
	net.Conn
	visit *visit
	timer *time.Timer
}

func (c *awaitedConn) NetConn() net.Conn { return c.Conn }

func (c *awaitedConn) Read(into []byte) (int, error) {
	n, err := c.Conn.Read(into)
	switch {
	case c.visit.answered.Load():
	case n > 0 && c.timer.Stop():
		c.visit.answered.Store(true)
	case time.Now().After(c.visit.deadline):
		return 0, ErrSilent
	}
	return n, err
}
