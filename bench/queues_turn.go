package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/internal/format/connstring"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/tools/child"
	"github.com/millrace-go/millrace/internal/tools/measure"
)

const (
	// connections is the size of each pool, and the default of pipeline.Open.
	connections = 24
	// lonePause is longer than River's FetchCooldown, and no multiple of a contender's poll interval.
	lonePause = 173 * time.Millisecond

	ordersTableSQL  = "create table orders (n int primary key)"
	effectsTableSQL = "create table effects (id bigserial, n int not null, at timestamptz not null default clock_timestamp())"
	orderSQL        = "insert into orders values ($1)"
	effectSQL       = "insert into effects (n) values ($1)"
)

// queue is a contender in its turn's database.
type queue struct {
	// write commits one business row and these events in one transaction.
	write func(ctx context.Context, numbers []int) error
	// fill makes the backlog. If it is nil, write does that.
	fill func(ctx context.Context) error
	// run handles events until ctx ends. The handler inserts a row into effects, and then calls queueTurn.took.
	run   func(ctx context.Context) error
	close func() error // may be nil
}

type openQueue func(ctx context.Context, t *queueTurn) (queue, error)

// queueFigures holds the measurements of one turn.
type queueFigures struct {
	EventsPerSecond  float64 `json:"events_per_second"`               // of a backlog, from the first effect to the last
	PostgresCPU      float64 `json:"postgres_cpu_us_per_event"`       // of the steady flow, without that of the business transactions
	TotalPostgresCPU float64 `json:"total_postgres_cpu_us_per_event"` // with it
	LatencyMS        float64 `json:"p50_ms"`                          // from the writer's BEGIN to the end of the handler's insert
	Lost             int     `json:"lost"`
	Duplicated       int     `json:"duplicated"`
	Reordered        int     `json:"reordered"`
}

func (f queueFigures) rate() float64     { return f.EventsPerSecond }
func (f queueFigures) addedCPU() float64 { return f.PostgresCPU }
func (f queueFigures) totalCPU() float64 { return f.TotalPostgresCPU }
func (f queueFigures) latency() float64  { return f.LatencyMS }

// queueTurn is a turn whose contender runs in this process.
type queueTurn struct {
	*turn
	queue

	options    queueOptions
	distance   distance
	dsn        string // of the database at that distance
	pool       *pgxpool.Pool
	postmaster int
	logLevel   slog.LevelVar
	written    int
	handled    atomic.Int64
	moved      chan struct{}

	eventsPerEffect int
	consumers       int        // of the topic; only aloneContenders read it
	gaps            *rand.Rand // if it is nil, the events of a flow have equal gaps
	// afterEffect may be nil. book calls it between the insert for the nth event and the commit.
	afterEffect func(ctx context.Context, n int) error
}

// takeQueue measures a backlog, a steady flow and lone events, and then checks the effects of all three.
func (s *stage) takeQueue(ctx context.Context, o queueOptions, c queueContender, run int) (f queueFigures, err error) {
	o.events *= max(c.scale, 1)
	err = s.inQueueTurn(ctx, o, c.name, run, c.open, func(t *queueTurn) error {
		t.eventsPerEffect = max(c.actsOn, 1)
		t.distance.off.Store(true)
		if t.fill == nil {
			t.fill = t.writeBacklog
		}
		if err := t.fill(ctx); err != nil {
			return err
		}
		t.distance.off.Store(false)
		t.written = o.events
		if err := t.exec(ctx, "analyze", "checkpoint"); err != nil {
			return err
		}
		if err := t.whileRunning(ctx, func(ctx context.Context) error { return t.measure(ctx, &f) }); err != nil {
			return err
		}
		return t.count(ctx, &f)
	})
	return f, err
}

// whileRunning runs the contender until work returns.
func (t *queueTurn) whileRunning(ctx context.Context, work func(context.Context) error) error {
	running, stop := context.WithCancel(ctx)
	defer stop()
	return together(t.run, func(ctx context.Context) error {
		defer stop()
		defer t.logLevel.Set(slog.LevelError + 1) // watermill-sql logs its own shutdown as an error
		return work(ctx)
	})(running)
}

func (t *queueTurn) writeBacklog(ctx context.Context) error {
	return batches(t.options.events, func(numbers []int) error { return t.write(ctx, numbers) })
}

// costWithoutEvents returns the cost of the writer's and the handler's transaction alone.
func (s *stage) costWithoutEvents(ctx context.Context, o queueOptions, run int) (microseconds float64, err error) {
	if o.backlogOnly {
		return 0, nil
	}
	err = s.inQueueTurn(ctx, o, "application", run, openApplication, func(t *queueTurn) (err error) {
		microseconds, err = t.cost(ctx, o.duration)
		return err
	})
	return microseconds, err
}

func openApplication(_ context.Context, t *queueTurn) (queue, error) {
	nothing := func(pgx.Tx) error { return nil }
	return queue{write: func(ctx context.Context, numbers []int) error {
		defer t.took(1)
		return errors.Join(t.insertAnd(ctx, orderSQL, numbers[0], nothing), t.insertAnd(ctx, effectSQL, numbers[0], nothing))
	}}, nil
}

func (s *stage) inQueueTurn(ctx context.Context, o queueOptions, name string, run int, open openQueue, work func(*queueTurn) error) error {
	return s.inTurn(ctx, name, run, func(base *turn) (err error) {
		t := &queueTurn{turn: base, options: o, distance: distance{rtt: o.rtt}, postmaster: s.postgres.PID(), moved: make(chan struct{}, 1)}
		t.logLevel.Set(slog.LevelError)
		if err := t.exec(ctx, ordersTableSQL, effectsTableSQL); err != nil {
			return err
		}
		var stopProxy func() error
		if t.dsn, stopProxy, err = t.distance.open(ctx, t.database.String()); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, stopProxy()) }()
		if t.pool, err = pgxpool.New(ctx, connstring.WithDefault(t.dsn, "pool_max_conns", strconv.Itoa(connections))); err != nil {
			return err
		}
		defer t.pool.Close()
		if t.queue, err = open(ctx, t); err != nil {
			return err
		}
		if t.close != nil {
			defer func() { err = errors.Join(err, t.close()) }()
		}
		return work(t)
	})
}

func (t *queueTurn) measure(ctx context.Context, f *queueFigures) error {
	if err := t.awaitHandled(ctx); err != nil {
		return err
	}
	if !t.options.backlogOnly {
		if err := t.measureFlow(ctx, f); err != nil {
			return err
		}
	}
	return t.awaitCommits(ctx)
}

// awaitCommits waits for the last handler's commit, which a shutdown could prevent.
func (t *queueTurn) awaitCommits(ctx context.Context) error {
	return t.exec(ctx, "begin; lock table effects in share mode; commit")
}

func (t *queueTurn) measureFlow(ctx context.Context, f *queueFigures) (err error) {
	if err := t.exec(ctx, "vacuum analyze"); err != nil { // or the flow would pay for the backlog's autovacuum
		return err
	}
	if f.TotalPostgresCPU, err = t.cost(ctx, t.options.duration); err != nil {
		return err
	}
	f.LatencyMS, err = t.latency(ctx, t.options.lone)
	return err
}

// cost warms the contender up, and returns PostgreSQL's processor time for each event of a steady flow.
func (t *queueTurn) cost(ctx context.Context, duration time.Duration) (microseconds float64, err error) {
	events := int(duration / t.options.flowInterval())
	if err := t.flow(ctx, events/6); err != nil {
		return 0, err
	}
	used, err := t.postgresCPU(func() error { return t.flow(ctx, events) })
	return float64(used.Microseconds()) / float64(events), err
}

// postgresCPU returns PostgreSQL's processor time during work.
func (t *queueTurn) postgresCPU(work func() error) (time.Duration, error) {
	before := child.FamilyCPU(t.postmaster)
	if err := work(); err != nil {
		return 0, err
	}
	after := child.FamilyCPU(t.postmaster)
	if before == nil || after == nil {
		return 0, errors.New("the CPU time of PostgreSQL is known only on Linux")
	}
	return *after - *before, nil
}

// flow writes events at a fixed rate, and waits until they are handled.
func (t *queueTurn) flow(ctx context.Context, events int) error {
	var writers errgroup.Group
	next := time.Now()
	for range events {
		if err := backoff.Sleep(ctx, time.Until(next)); err != nil {
			return errors.Join(err, writers.Wait())
		}
		gap := t.options.flowInterval()
		if t.gaps != nil {
			gap = time.Duration(t.gaps.ExpFloat64() * float64(gap))
		}
		next = next.Add(gap)
		n := t.written
		t.written++
		writers.Go(func() error { return t.write(ctx, []int{n}) })
	}
	if err := writers.Wait(); err != nil {
		return err
	}
	return t.awaitHandled(ctx)
}

func (t *queueTurn) latency(ctx context.Context, events int) (milliseconds float64, err error) {
	all := make([]float64, events)
	for i := range all {
		if err := backoff.Sleep(ctx, lonePause); err != nil {
			return 0, err
		}
		began := time.Now()
		if err := t.flow(ctx, 1); err != nil {
			return 0, err
		}
		all[i] = time.Since(began).Seconds() * 1000
	}
	return measure.Median(all), nil
}

// took counts handled events in memory, because asking the database would be measured too.
func (t *queueTurn) took(events int) {
	t.handled.Add(int64(events))
	select {
	case t.moved <- struct{}{}:
	default:
	}
}

func (t *queueTurn) awaitHandled(ctx context.Context) error {
	for t.handled.Load() < int64(t.written) {
		select {
		case <-t.moved:
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(patience):
			return fmt.Errorf("only %d of %d events were handled", t.handled.Load(), t.written)
		}
	}
	return nil
}

// count checks the committed effects, and takes the backlog's rate from their times.
func (t *queueTurn) count(ctx context.Context, f *queueFigures) error {
	rows, err := t.pool.Query(ctx, "select n, at from effects order by id")
	if err != nil {
		return err
	}
	var (
		effects measure.Tally
		drain   measure.Meter
		n       int
		at      time.Time
		first   int // of the events that the rate counts
	)
	if t.options.warmUp {
		first = t.options.events / 5
	}
	_, err = pgx.ForEachRow(rows, []any{&n, &at}, func() error {
		effects.Add(n, n%t.keysAt(n), 0)
		if n >= first && n < t.options.events {
			drain.Add(at)
		}
		return nil
	})
	_, effectsPerSecond := drain.Rate()
	f.EventsPerSecond = effectsPerSecond * float64(t.eventsPerEffect)
	f.Lost, f.Duplicated, f.Reordered = t.written/t.eventsPerEffect-effects.Distinct, effects.Duplicated, effects.Reordered
	return err
}

// insertAnd runs a statement and then more in one transaction.
func (t *queueTurn) insertAnd(ctx context.Context, statement string, n int, more func(pgx.Tx) error) error {
	return pgx.BeginFunc(ctx, t.pool, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, statement, n); err != nil {
			return err
		}
		return more(tx)
	})
}
