package bench

import (
	"cmp"
	"context"
	"crypto/rand"
	"database/sql"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/millrace-go/millrace/cmd/app/internal/broker"
	"github.com/millrace-go/millrace/cmd/app/internal/trials/relayprocess"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/connstring"
	"github.com/millrace-go/millrace/internal/tools/child"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/migrations"
)

// Config says where to measure and how much.
type Config struct {
	// DatabaseURL names an existing database, and DB is a pool on it. A measurement creates and drops its own database on that
	// server.
	DatabaseURL string
	DB          *sql.DB
	Brokers     kafka.Connection
	Events      int
	// PayloadBytes is the size of each payload, from MinPayloadBytes to MaxPayloadBytes. The default is DefaultPayloadBytes.
	PayloadBytes int

	// Relays is how many relay processes share the work, default 1. Their processor time is added up.
	Relays int
	// HoldTransaction keeps a foreign transaction with a transaction id open from before the first event to the end.
	HoldTransaction bool
	// Rate is the number of events a second for measurements that write at a fixed rate.
	Rate float64
	// Sustained is for how long Sustained writes.
	Sustained time.Duration

	// Rounds is how often Retain fills and cleans the tables. Baseline is how long it measures the handlers before each cleaning.
	Rounds   int
	Baseline time.Duration

	// PostgresPID lets Reconcile and Retain read the server's processor time. It is 0 if that is unknown.
	PostgresPID int

	// Driver of all consumers in Consume, default DriverPQ.
	Driver string
	// Await has the handlers in Consume wait for the answer to their insert instead of queueing it.
	Await bool
	// RoundTrip is added to each round trip of a consumer to the database, as if that were across a network.
	RoundTrip time.Duration

	// Environment holds more variables for the relay process. RelayLog gets its output.
	Environment []string
	RelayLog    io.Writer
	Progress    func(stage string, done, total int)
}

// The shape of the load.
const (
	manyAggregates = 1000
	partitions     = 6
)

// The sizes of a payload.
const (
	DefaultPayloadBytes = 300
	MinPayloadBytes     = 100     // has room for the fields that identify an event
	MaxPayloadBytes     = 100_000 // the writers of Steady hold 1,600 payloads at a time
)

// stage is the database and the topics that one measurement works on.
type stage struct {
	Config
	load   load
	name   string // of the database
	url    string
	db     *sql.DB
	topics []string
	groups []string // to be removed with the topics

	foreign *sql.Tx // open if HoldTransaction

	// change runs in the transaction of each event that is written singly. It may be nil.
	change func(ctx context.Context, tx *sql.Tx, n int) error
}

// on makes a stage, calls measure, and removes the stage.
func on(ctx context.Context, config Config, aggregates int, topics []string, measure func(*stage) error) (err error) {
	suffix := make([]byte, 4)
	_, _ = rand.Read(suffix) // never fails
	l := load{aggregates, cmp.Or(config.PayloadBytes, DefaultPayloadBytes)}
	b := &stage{Config: config, load: l, name: "millrace_bench_" + hex.EncodeToString(suffix)}
	for _, topic := range topics {
		b.topics = append(b.topics, b.topic(topic))
	}
	parsed, err := connstring.Parse(config.DatabaseURL)
	if err != nil {
		return fmt.Errorf("database_url: %w", err)
	}
	b.url = parsed.WithDatabase(b.name).Encode()
	defer func() { err = errors.Join(err, b.remove(context.WithoutCancel(ctx))) }()
	err = b.set(ctx)
	if err == nil {
		err = measure(b)
	}
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx) // A cancellation can look like another error, such as a lost connection.
	}
	return err
}

func (b *stage) set(ctx context.Context) (err error) {
	if _, err := b.DB.ExecContext(ctx, "create database "+postgres.Quote(b.name)); err != nil {
		return fmt.Errorf("make a database to measure in: %w", err)
	}
	if b.db, err = postgres.OpenDB("postgres", b.url); err != nil {
		return err
	}
	b.db.SetMaxIdleConns(2*Writers + 1) // a consumer may work beside the writers
	if err := migrations.Up(ctx, b.db, migrations.Config{}); err != nil {
		return err
	}
	if b.HoldTransaction {
		if b.foreign, err = holdTransaction(ctx, b.db); err != nil {
			return fmt.Errorf("hold a transaction: %w", err)
		}
	}
	if len(b.topics) == 0 {
		return nil
	}
	byBroker := "LogAppendTime"
	return broker.CreateTopics(ctx, b.Brokers, partitions, map[string]*string{"message.timestamp.type": &byBroker}, b.topics...)
}

// holdTransaction begins a transaction with a transaction id. While it is open, xmin stands still and vacuum removes no newly
// dead row.
func holdTransaction(ctx context.Context, db *sql.DB) (*sql.Tx, error) {
	tx, err := db.BeginTx(context.WithoutCancel(ctx), nil)
	if err != nil {
		return nil, err
	}
	if _, err := tx.ExecContext(ctx, "select pg_current_xact_id()"); err != nil {
		return nil, errors.Join(err, tx.Rollback())
	}
	return tx, nil
}

// business makes the business change of an event, if the measurement has one.
func (b *stage) business(ctx context.Context, tx *sql.Tx, n int) error {
	if b.change == nil {
		return nil
	}
	return b.change(ctx, tx, n)
}

func (b *stage) topic(name string) string { return b.name + "." + name }

func (b *stage) remove(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	var errs []error
	if len(b.topics) > 0 {
		errs = append(errs, broker.DeleteTopics(ctx, b.Brokers, b.groups, b.topics))
	}
	if b.foreign != nil {
		if err := b.foreign.Rollback(); err != nil {
			errs = append(errs, fmt.Errorf("the transaction that was held has not lasted: %w", err))
		}
	}
	if b.db != nil {
		errs = append(errs, b.db.Close())
	}
	_, err := b.DB.ExecContext(ctx, "drop database if exists "+postgres.Quote(b.name)+" with (force)")
	return errors.Join(append(errs, err)...)
}

// withRelay starts the relays, calls f with the first relay and returns the resources that they used.
func (b *stage) withRelay(f func(*child.Process) error) (consumption, error) {
	return b.with("relay", max(b.Relays, 1), nil, f)
}

// with starts count processes of a role, calls f with the first process and returns the resources that they used.
func (b *stage) with(role string, count int, environment []string, f func(*child.Process) error) (u consumption, err error) {
	var processes []*child.Process
	for range count {
		process, err := relayprocess.Start(relayprocess.Config{
			Role: role, DatabaseURL: b.url, Schema: postgres.DefaultSchema, Log: b.RelayLog,
			Environment: slices.Concat([]string{relayprocess.Brokers(b.Brokers.Brokers)}, b.Environment, environment),
		})
		if err != nil {
			return consumption{}, errors.Join(err, stopAll(processes))
		}
		processes = append(processes, process)
	}
	if err = f(processes[0]); err != nil { // a process that is gone has no memory
		return consumption{}, errors.Join(err, stopAll(processes))
	}
	u.rssTold = true
	for _, process := range processes {
		rss, rssErr := process.PeakRSS()
		if errors.Is(rssErr, errors.ErrUnsupported) {
			u.rssTold, rssErr = false, nil
		}
		err = errors.Join(err, rssErr)
		u.rssMiB = max(u.rssMiB, float64(rss)/(1<<20))
	}
	if err = errors.Join(err, stopAll(processes)); err != nil {
		return consumption{}, err
	}
	for _, process := range processes {
		u.cpu += process.CPU()
	}
	return u, nil
}

func stopAll(processes []*child.Process) error {
	errs := make([]error, len(processes))
	for n, process := range processes {
		errs[n] = process.Stop()
	}
	return errors.Join(errs...)
}

// deadTuples reads the number of dead rows from the server's statistics.
func (b *stage) deadTuples(ctx context.Context) (dead Tuples, err error) {
	for table, into := range map[string]*int64{"outbox": &dead.Outbox, "outbox_receipt_batch": &dead.Receipt} {
		err := b.db.QueryRowContext(ctx,
			"select n_dead_tup from pg_stat_user_tables where schemaname = 'millrace' and relname = $1", table).Scan(into)
		if err != nil {
			return Tuples{}, fmt.Errorf("dead tuples of %s: %w", table, err)
		}
	}
	return dead, nil
}
