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
	// With sslmode=prefer, a single host has a fallback too.
	if slices.ContainsFunc(config.Fallbacks, func(f *pgconn.FallbackConfig) bool { return f.Host != first.Host || f.Port != first.Port }) {
		config.Fallbacks = slices.Concat(config.Fallbacks, []*pgconn.FallbackConfig{first}, config.Fallbacks)
		config.DialFunc = (&rounds{dial: config.DialFunc}).DialContext
	}
}

// rounds dials for one login.
type rounds struct {
	dial func(ctx context.Context, network, address string) (net.Conn, error)

	mu      sync.Mutex
	turns   []*turn // of the first round
	patient bool    // each host gets the whole limit, as in the second round
}

// turn is one host's time in the first round. It can have two dials, with and without TLS.
type turn struct {
	address  string
	deadline time.Time
	answered atomic.Bool
}

func (r *rounds) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	t := r.turnOf(address)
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

// turnOf returns nil in the second round.
func (r *rounds) turnOf(address string) *turn {
	r.mu.Lock()
	defer r.mu.Unlock()
	at := slices.IndexFunc(r.turns, func(t *turn) bool { return t.address == address })
	if r.patient = r.patient || at >= 0 && at < len(r.turns)-1; r.patient {
		return nil
	}
	if at < 0 {
		r.turns = append(r.turns, &turn{address: address, deadline: time.Now().Add(firstAnswer)})
	}
	return r.turns[len(r.turns)-1]
}

// repeat begins the second round, and reports whether the first may have skipped a host.
func (r *rounds) repeat() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.patient = true
	return slices.ContainsFunc(r.turns, func(t *turn) bool { return !t.answered.Load() && !time.Now().Before(t.deadline) })
}

// awaitedConn is closed at the end of its turn, unless the server has sent a byte.
type awaitedConn struct {
	net.Conn
	turn  *turn
	timer *time.Timer
}

func (c *awaitedConn) NetConn() net.Conn { return c.Conn }

func (c *awaitedConn) Read(into []byte) (int, error) {
	n, err := c.Conn.Read(into)
	switch {
	case c.turn.answered.Load():
	case n > 0 && c.timer.Stop():
		c.turn.answered.Store(true)
	case time.Now().After(c.turn.deadline):
		return 0, ErrSilent
	}
	return n, err
}
