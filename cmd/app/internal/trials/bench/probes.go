package bench

import (
	"context"
	"database/sql"
	_ "embed"
	"net"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/stdlib"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/backoff"
)

// Drivers of consumers.
const (
	DriverPQ  = "postgres" // lib/pq: a statement with parameters is two round trips
	DriverPGX = "pgx"      // pgx: one, once a connection has prepared it
)

// roundTrips counts the writes on the connections of a pool. The driver sends once and then waits for the answer.
type roundTrips struct {
	sent  atomic.Int64
	delay time.Duration // of each, as if the server were across a network
}

// open creates a pool of the given size with one of the Drivers.
func (r *roundTrips) open(driver, url string, connections int) (*sql.DB, error) {
	db, err := r.connect(driver, url)
	if err != nil {
		return nil, err
	}
	db.SetMaxOpenConns(connections)
	db.SetMaxIdleConns(connections)
	return db, nil
}

func (r *roundTrips) connect(driver, url string) (*sql.DB, error) {
	if driver == DriverPGX {
		config, err := postgres.ParsePGX(url)
		if err != nil {
			return nil, err
		}
		config.DialFunc = r.DialContext
		return stdlib.OpenDB(*config), nil
	}
	connector, err := postgres.PlainPQ(url)
	if err != nil {
		return nil, err
	}
	connector.Dialer(r)
	return sql.OpenDB(connector), nil
}

// Dial implements pq.Dialer.
func (r *roundTrips) Dial(network, address string) (net.Conn, error) {
	return r.DialContext(context.Background(), network, address)
}

// DialTimeout implements pq.Dialer.
func (r *roundTrips) DialTimeout(network, address string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return r.DialContext(ctx, network, address)
}

// DialContext implements pq.DialerContext.
func (r *roundTrips) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := (&net.Dialer{}).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return counted{conn, r}, nil
}

type counted struct {
	net.Conn
	trips *roundTrips
}

func (c counted) Write(b []byte) (int, error) {
	c.trips.sent.Add(1)
	if c.trips.delay > 0 {
		<-time.After(c.trips.delay)
	}
	return c.Conn.Write(b)
}

// waitsInterval is how often the server's sessions are looked at.
const waitsInterval = 10 * time.Millisecond

//go:embed sql/waits.sql
var waitsSQL string

// Waits holds the average number of database sessions with an open transaction, by what they waited for.
type Waits struct {
	Client float64 // the next statement: the way of a round trip and the client's own work
	Commit float64 // the log on disk
	Lock   float64 // each other
	CPU    float64 // nothing
	Other  float64
}

// sampleWaits looks at the sessions of a database until f is done.
func sampleWaits(ctx context.Context, db *sql.DB, database string, f func(context.Context) error) (Waits, error) {
	counts := map[string]float64{}
	samples := 0.0
	both, ctx := errgroup.WithContext(ctx)
	working, done := context.WithCancel(ctx)
	both.Go(func() error {
		defer done()
		return f(ctx)
	})
	both.Go(func() error {
		for backoff.Sleep(working, waitsInterval) == nil {
			if err := sampleOnce(ctx, db, database, counts); err != nil {
				return err
			}
			samples++
		}
		return nil
	})
	err := both.Wait()
	mean := func(kind string) float64 { return counts[kind] / max(samples, 1) }
	return Waits{Client: mean("client"), Commit: mean("commit"), Lock: mean("lock"), CPU: mean("cpu"), Other: mean("other")}, err
}

func sampleOnce(ctx context.Context, db *sql.DB, database string, counts map[string]float64) error {
	return postgres.Each(ctx, db, waitsSQL, []any{database}, func(scan postgres.Scan) error {
		var kind string
		var n float64
		err := scan(&kind, &n)
		counts[kind] += n
		return err
	})
}
