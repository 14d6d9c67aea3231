package bench

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/cmd/app/internal/broker"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/tools/measure"
)

// The workloads of Steady.
const (
	WorkloadSingle = "single" // one event a transaction, in writers and consumers
	WorkloadBatch  = "batch"  // batchEvents a transaction in writers; Millrace's consumers use batches
)

// The systems that Steady compares.
const (
	SystemMillrace      = "millrace"
	SystemWithoutUpkeep = "without-upkeep"
	SystemWatermill     = "watermill"
	SystemTwoConsumers  = "two-consumers"
)

const (
	batchEvents = 100
	// autovacuumNap is how often autovacuum looks at a database by default. It cannot keep pace with a shorter window.
	autovacuumNap = time.Minute
	// longestHold is how long a disturbance keeps a transaction open, if the run is long enough.
	longestHold = time.Minute
)

// SteadyConfig says what Steady measures. Config.Rate fixes the rate; without it, the backlog throttles the writers.
type SteadyConfig struct {
	Workloads, Systems []string
	// Duration is the length of one run. Its first third is not measured.
	Duration time.Duration
	// Window is the age at which rows are deleted.
	Window time.Duration
	// UpkeepProcesses is how many processes of "millrace run" do the upkeep. With 0, the pipeline does it.
	UpkeepProcesses int
	// Restart restarts PostgreSQL. If it is set, runs of SystemMillrace are disturbed.
	Restart func(context.Context) error
	// Servers returns the process ids of PostgreSQL and Kafka, each 0 if it is unknown.
	Servers func() (postgres, kafka int)
}

// Interval is the pause between two reconciliations, and between two deletions.
func (c SteadyConfig) Interval() time.Duration { return (c.Window / 3).Truncate(time.Millisecond) }

// VacuumInterval is the pause between the benchmark's own vacuums, or 0 if it leaves them to autovacuum.
func (c SteadyConfig) VacuumInterval() time.Duration {
	if c.Window >= autovacuumNap {
		return 0
	}
	return c.Window / 2
}

// Steady measures each system under each workload, while all its stages work at the same time. Each run has its own database and
// topic. SystemWithoutUpkeep has no window to pass, so it runs half as long. SystemTwoConsumers runs only under the last workload.
func Steady(ctx context.Context, config Config, steady SteadyConfig) (all []SteadyRun, err error) {
	for n, workload := range steady.Workloads {
		for _, system := range steady.Systems {
			if system == SystemTwoConsumers && n < len(steady.Workloads)-1 {
				continue
			}
			err := on(ctx, config, manyAggregates, nil, func(b *stage) error {
				done, err := newTrial(b, steady, workload, system).run(ctx)
				all = append(all, done)
				return err
			})
			if err != nil {
				return nil, fmt.Errorf("%s, %s: %w", workload, system, err)
			}
		}
	}
	return all, nil
}

// trial is one run of Steady or Everyday.
type trial struct {
	*stage
	SteadyConfig

	workload, system string
	logger           watermill.LoggerAdapter
	consumers        []*consumer
	batch            int // of Millrace's consumers
	skippers         int // further consumers, which want another type
	measure          func(context.Context, contestant) error
	writers          writing
	throttle         throttle
	samples          []flow
	from, to         usage // at the ends of the measured time
}

// contestant is a system that is ready to run.
type contestant struct {
	run   func(context.Context) error
	close func() error
	// commit writes events in one transaction. again says that an earlier attempt may have committed them.
	commit func(ctx context.Context, numbers []int, again bool) error
	// agesSQL returns the ages of the newest proof and of the oldest row, in seconds. It is empty without upkeep.
	agesSQL string
}

func newTrial(b *stage, config SteadyConfig, workload, system string) *trial {
	t := &trial{
		stage: b, SteadyConfig: config, workload: workload, system: system,
		logger: watermill.NewSlogLogger(slog.New(slog.NewTextHandler(b.RelayLog, nil)).With("workload", workload, "system", system)),
	}
	t.writers.topic, t.writers.size = b.topic(consumeTopic), 1
	t.measure = t.sustain
	write := awaited
	if workload == WorkloadBatch {
		t.writers.size, t.batch, write = batchEvents, inbox.MaxBatchSize, event.QueueInsert
	}
	names := []string{"first"}
	switch system {
	case SystemTwoConsumers:
		names = append(names, "second")
	case SystemWithoutUpkeep:
		t.Duration /= 2
	}
	if system != SystemMillrace {
		t.Restart = nil
	}
	for _, name := range names {
		t.consumers = append(t.consumers, &consumer{stage: b, name: name, write: write})
	}
	t.throttle.handled = make([]atomic.Int64, len(names))
	return t
}

func (t *trial) run(ctx context.Context) (SteadyRun, error) {
	if err := t.prepare(ctx); err != nil {
		return SteadyRun{}, err
	}
	var upkeepCPU time.Duration
	var err error
	if t.system == SystemWatermill {
		err = t.runWatermill(ctx)
	} else {
		upkeepCPU, err = t.runMillrace(ctx)
	}
	if err != nil {
		return SteadyRun{}, err
	}
	done := judge(t.samples, t.Window, t.Rate)
	done.Workload, done.System, done.Events = t.workload, t.system, t.writers.total()
	done.costs(t.from, t.to, upkeepCPU)
	return done, t.count(ctx, &done)
}

// prepare makes the handlers' tables and the topic. The topic keeps its records, because Kafka cannot expire them within seconds.
func (t *trial) prepare(ctx context.Context) error {
	for _, c := range t.consumers {
		t.groups = append(t.groups, c.group())
		if _, err := t.db.ExecContext(ctx, entryTable(c.name)); err != nil {
			return fmt.Errorf("make tables: %w", err)
		}
	}
	forever := "-1"
	t.topics = append(t.topics, t.writers.topic)
	return broker.CreateTopics(ctx, t.Brokers, partitions, map[string]*string{"retention.ms": &forever}, t.writers.topic)
}

// drive runs a contestant under load until it has handled all events.
func (t *trial) drive(ctx context.Context, c contestant) error {
	t.writers.commit = func(ctx context.Context, numbers []int) error { return t.commit(ctx, c, numbers) }
	both, ctx := errgroup.WithContext(ctx)
	both.Go(func() error { return c.run(ctx) })
	both.Go(func() (err error) {
		defer func() { err = errors.Join(err, c.close()) }()
		// The first transaction shows that every stage is at work.
		if err := t.writers.one(ctx, 0); err != nil {
			return err
		}
		if err := t.awaitHandled(ctx); err != nil {
			return err
		}
		if t.throttle.slowest() == 0 {
			return fmt.Errorf("no event was handled within %s", patience)
		}
		if err := t.measure(ctx, c); err != nil {
			return err
		}
		return t.awaitHandled(ctx)
	})
	return both.Wait()
}

// sustain runs the writers for the trial's duration, with everything that accompanies them.
func (t *trial) sustain(ctx context.Context, c contestant) error {
	all, ctx := errgroup.WithContext(ctx)
	beside, stop := context.WithCancel(ctx)
	defer stop()
	all.Go(func() error {
		_, err := t.writers.run(ctx, t.Rate, t.Duration)
		return err
	})
	all.Go(func() error {
		defer stop()
		return t.observe(ctx, c.agesSQL)
	})
	if t.VacuumInterval() > 0 {
		all.Go(func() error { return t.vacuum(beside) })
	}
	if t.Restart != nil {
		all.Go(func() error { return t.disturb(ctx) })
	}
	return all.Wait()
}

// vacuum stands in for autovacuum until ctx ends. It analyzes only once: that costs the same for any size of table, so it would
// weigh too much in a short window.
func (t *trial) vacuum(ctx context.Context) error {
	tables := "millrace.outbox, millrace.outbox_receipt_batch, millrace.inbox, millrace.ledger_tally, millrace.ledger_exception, " +
		"millrace.ledger_seen, millrace.ledger_part, millrace.ledger_run, millrace.ledger_proof, millrace.aggregate_version"
	if t.system == SystemWatermill {
		tables = measure.ForwarderTable + ", handled"
	}
	if backoff.Sleep(ctx, t.Window/2) == nil {
		if err := t.execute(ctx, "analyze "+tables); err != nil || t.system == SystemWithoutUpkeep {
			return err
		}
	}
	// To truncate a busy table, a vacuum would wait 5 s for its lock.
	return t.repeat(ctx, t.VacuumInterval(), "vacuum (truncate false) "+tables)
}

// repeat runs a statement after each pause, until ctx ends.
func (t *trial) repeat(ctx context.Context, interval time.Duration, statement string, args ...any) error {
	for backoff.Sleep(ctx, interval) == nil {
		if err := t.execute(ctx, statement, args...); err != nil {
			return err
		}
	}
	return nil
}

// execute runs a statement. The end of ctx is no error.
func (t *trial) execute(ctx context.Context, statement string, args ...any) error {
	err := t.persist(ctx, func() error {
		_, err := t.db.ExecContext(ctx, statement, args...)
		return err
	})
	if err != nil && ctx.Err() == nil {
		return fmt.Errorf("%s: %w", statement, err)
	}
	return nil
}

// disturb keeps a transaction open and then restarts PostgreSQL, both in the first third of the run.
func (t *trial) disturb(ctx context.Context) error {
	restart := time.Now().Add(t.Duration / 4)
	if err := backoff.Sleep(ctx, t.Duration/9); err != nil {
		return err
	}
	hold := min(longestHold, t.Duration/9)
	t.logger.Info("The benchmark keeps a transaction open", watermill.LogFields{"for": hold})
	tx, err := holdTransaction(ctx, t.db)
	if err != nil {
		return fmt.Errorf("hold a transaction: %w", err)
	}
	if err := errors.Join(backoff.Sleep(ctx, hold), tx.Rollback(), backoff.Sleep(ctx, time.Until(restart))); err != nil {
		return err
	}
	t.logger.Info("The benchmark restarts PostgreSQL", nil)
	if err := t.Restart(ctx); err != nil {
		return fmt.Errorf("restart PostgreSQL: %w", err)
	}
	return t.persist(ctx, func() error { return t.DB.PingContext(ctx) }) // the stage is removed through this pool
}

// persist calls f. In a disturbed run, it repeats f for as long as a restart may take.
func (t *trial) persist(ctx context.Context, f func() error) error {
	for began := time.Now(); ; {
		err := f()
		if err == nil || t.Restart == nil || time.Since(began) > 2*patience || backoff.Sleep(ctx, 100*time.Millisecond) != nil {
			return err
		}
	}
}

// awaitHandled waits until the consumers have caught up. If progress stops, it returns and missing events count as lost.
func (t *trial) awaitHandled(ctx context.Context) error {
	before, moved := int64(-1), time.Now()
	for {
		now := t.throttle.slowest()
		if now != before {
			before, moved = now, time.Now()
		}
		if now >= int64(t.writers.total()) || time.Since(moved) > patience {
			return nil
		}
		if err := backoff.Sleep(ctx, 50*time.Millisecond); err != nil {
			return err
		}
	}
}

// count looks for every event in each consumer's table, and for differences that a reconciliation has reported.
func (t *trial) count(ctx context.Context, done *SteadyRun) error {
	for _, c := range t.consumers {
		var below, beyond, duplicated, reordered int // the writers differ in speed, so some events have higher numbers
		err := t.persist(ctx, func() error {
			return t.db.QueryRowContext(ctx, c.entriesSQL(), done.Events).Scan(&below, &beyond, &duplicated, &reordered)
		})
		if err != nil {
			return fmt.Errorf("count entries: %w", err)
		}
		done.Lost, done.Duplicated, done.Reordered = done.Lost+done.Events-below-beyond, done.Duplicated+duplicated, done.Reordered+reordered
	}
	return t.db.QueryRowContext(ctx, `select count(*) filter (where state = 'done'), count(*) filter (where state = 'failed' or not balanced)
		from millrace.ledger_run`).Scan(&done.Reconciliations, &done.Unbalanced)
}
