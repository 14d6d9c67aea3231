package bench

import (
	"context"
	"database/sql"
	_ "embed"
	"fmt"
	"time"

	wsql "github.com/ThreeDotsLabs/watermill-sql/v3/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/measure"
	"github.com/millrace-go/millrace/outbox"
)

const (
	// writeRounds is the number of rounds. Each publisher goes first equally often.
	writeRounds = 6
	// writeWarmUp is the number of unmeasured transactions for each publisher.
	writeWarmUp = 200
)

// readCommitted keeps the database's default isolation out of the measurements.
var readCommitted = outbox.TxConfig{Isolation: sql.LevelReadCommitted, MaxAttempts: 1}

// Writes is the cost of a business transaction with an event in it, at a number of connections.
type Writes struct {
	Connections int
	Events      int // of each publisher
	Seconds     float64
	Stock       float64 // seconds of the same transactions with Watermill's publisher
	Unprepared  float64 // and of those whose connections do not keep the insert prepared

	EventsPerSecond, StockPerSecond float64
	// P50Milliseconds and P99Milliseconds measure one transaction, from begin to commit.
	P50Milliseconds, P99Milliseconds           float64
	StockP50Milliseconds, StockP99Milliseconds float64

	Lost, Reordered int
}

// Ratio is the time a transaction takes over the time it takes with Watermill's publisher.
func (w Writes) Ratio() float64 { return w.Seconds / w.Stock }

// UnpreparedRatio is Ratio for a publisher without PublisherConfig.Insert.
func (w Writes) UnpreparedRatio() float64 { return w.Unprepared / w.Stock }

// Write measures a transaction that updates one row by key and writes one event. Three publishers take turns: Millrace's with and
// without a prepared insert, and Watermill's. The events in the outbox are counted afterwards.
func Write(ctx context.Context, config Config) (all []Writes, err error) {
	for _, connections := range []int{1, Writers} {
		err := on(ctx, config, manyAggregates, nil, func(b *stage) error {
			w, err := b.compareWrites(ctx, connections)
			all = append(all, w)
			return err
		})
		if err != nil {
			return nil, fmt.Errorf("%d connections: %w", connections, err)
		}
	}
	return all, nil
}

func (b *stage) compareWrites(ctx context.Context, connections int) (Writes, error) {
	contenders, err := b.contenders(ctx)
	if err != nil {
		return Writes{}, err
	}
	b.db.SetMaxOpenConns(connections)
	size := max(connections, (b.Events+writeRounds-1)/writeRounds)
	for round := range writeRounds + 1 {
		for turn := range contenders {
			c := contenders[(turn+round)%len(contenders)]
			count := size
			if round == 0 {
				count = min(size, max(writeWarmUp, connections))
			}
			if err := c.round(ctx, b, connections, count, round == 0); err != nil {
				return Writes{}, err
			}
		}
		b.Progress(fmt.Sprintf("%d connections, rounds", connections), round, writeRounds)
	}
	own, unprepared, stock := contenders[0], contenders[1], contenders[2]
	w := Writes{
		Connections: connections, Events: writeRounds * size,
		P50Milliseconds: percentile(own.each, 50), P99Milliseconds: percentile(own.each, 99),
		StockP50Milliseconds: percentile(stock.each, 50), StockP99Milliseconds: percentile(stock.each, 99),
	}
	w.Seconds = writeRounds * time.Duration(measure.Median(own.rounds)).Seconds()
	w.Unprepared = writeRounds * time.Duration(measure.Median(unprepared.rounds)).Seconds()
	w.Stock = writeRounds * time.Duration(measure.Median(stock.rounds)).Seconds()
	w.EventsPerSecond, w.StockPerSecond = float64(w.Events)/w.Seconds, float64(w.Events)/w.Stock
	w.Lost, w.Reordered, err = b.countWritten(ctx, own.committed+unprepared.committed)
	return w, err
}

//go:embed sql/written.sql
var writtenSQL string

// countWritten checks that the outbox has the events of committed transactions, in order for each account.
func (b *stage) countWritten(ctx context.Context, committed int) (lost, reordered int, err error) {
	var there int
	query := postgres.Statement(writtenSQL, postgres.DefaultSchema)
	if err := b.db.QueryRowContext(ctx, query).Scan(&there, &reordered); err != nil {
		return 0, 0, fmt.Errorf("count events: %w", err)
	}
	return committed - there, reordered, nil
}

// writeTopic is where the events of transactions would go.
const writeTopic = "orders"

// contender is one of the compared publishers: Millrace's with or without a prepared insert, or Watermill's.
type contender struct {
	publish   func(ctx context.Context, tx *sql.Tx, msg *message.Message) error
	rounds    []time.Duration
	each      []time.Duration
	committed int
}

// round runs count transactions. Each connection has its own accounts, so connections do not block each other.
func (c *contender) round(ctx context.Context, b *stage, connections, count int, warmUp bool) error {
	took := make([][]time.Duration, connections)
	start := time.Now()
	all, ctx := errgroup.WithContext(ctx)
	for connection := range connections {
		all.Go(func() error {
			for n := connection; n < count; n += connections {
				began := time.Now()
				account := n/connections%own(connection, connections)*connections + connection
				if err := c.transact(ctx, b, account); err != nil {
					return err
				}
				took[connection] = append(took[connection], time.Since(began))
			}
			return nil
		})
	}
	if err := all.Wait(); err != nil {
		return err
	}
	c.committed += count
	if warmUp {
		return nil
	}
	c.rounds = append(c.rounds, time.Since(start))
	for _, one := range took {
		c.each = append(c.each, one...)
	}
	return nil
}

// contenders creates the accounts and returns the publishers: prepared, unprepared and Watermill's.
func (b *stage) contenders(ctx context.Context) ([]*contender, error) {
	stock := wsql.DefaultPostgreSQLSchema{}
	statements := []wsql.Query{
		{Query: "create table account (id int primary key, balance bigint not null, version bigint not null)"},
		{Query: "insert into account select generate_series(0, $1 - 1), 0, 0", Args: []any{manyAggregates}},
	}
	for _, s := range append(statements, stock.SchemaInitializingQueries(writeTopic)...) {
		if _, err := b.db.ExecContext(ctx, s.Query, s.Args...); err != nil {
			return nil, fmt.Errorf("make accounts: %w", err)
		}
	}
	insert, err := outbox.PrepareInsert(ctx, b.db, "")
	if err != nil {
		return nil, err
	}
	var own []*contender
	for _, config := range []outbox.PublisherConfig{{Insert: insert}, {}} {
		publisher, err := outbox.NewContextPublisher(config, nil)
		if err != nil {
			return nil, err
		}
		own = append(own, &contender{publish: func(ctx context.Context, _ *sql.Tx, msg *message.Message) error {
			msg.SetContext(ctx)
			return publisher.Publish(writeTopic, msg)
		}})
	}
	return append(own, &contender{
		publish: func(_ context.Context, tx *sql.Tx, msg *message.Message) error {
			publisher, err := wsql.NewPublisher(tx, wsql.PublisherConfig{SchemaAdapter: stock}, nil)
			if err != nil {
				return err
			}
			return publisher.Publish(writeTopic, msg)
		},
	}), nil
}

// transact is the business transaction. The row's new version is that of the event.
func (c *contender) transact(ctx context.Context, b *stage, account int) error {
	return readCommitted.IndependentTx(ctx, b.db, func(ctx context.Context, tx *sql.Tx) error {
		var version int
		err := tx.QueryRowContext(ctx,
			"update account set balance = balance + 1, version = version + 1 where id = $1 returning version", account).Scan(&version)
		if err != nil {
			return fmt.Errorf("update account: %w", err)
		}
		return c.publish(ctx, tx, b.load.event((version-1)*manyAggregates+account))
	})
}
