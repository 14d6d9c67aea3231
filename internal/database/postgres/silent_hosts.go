package postgres

// Both drivers try the hosts of an address one after the other, so a lost first host would cost each login its whole time limit.
// Unless the address has connect_timeout, a login therefore has two rounds. The first skips each host that stays silent for firstAnswer.
// If that round finds no server, the second gives each host the whole limit, so a slow host still connects.

import (
	"context"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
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
	if len(config.Fallbacks) >= dials {
		config.Fallbacks = slices.Concat(config.Fallbacks, []*pgconn.FallbackConfig{first}, config.Fallbacks)
		config.DialFunc = (&rounds{dial: config.DialFunc, dials: dials}).DialContext
	}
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

// repeat begins the second round, and reports whether the first may have skipped a host.
func (r *rounds) repeat() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.patient = true
	return slices.ContainsFunc(r.visits, func(t *visit) bool { return !t.answered.Load() && !time.Now().Before(t.deadline) })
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
