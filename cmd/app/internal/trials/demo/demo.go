package demo

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/examples/orders"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

// Config configures a demo. Its tables and topics must exist and be empty.
type Config struct {
	DatabaseURL string
	Schema      string // of outbox and inbox
	Brokers     kafka.Connection
	Alone       bool // PostgreSQL is the broker, and Brokers is empty
	Topics      Topics
	Consumers   Consumers

	Operations []orders.Operation
	Relays     int
	Chaos      bool
	// LeaveDead leaves the dead letters as they are, for a person to look at, instead of repairing and replaying them.
	LeaveDead bool

	// Environment holds more variables for the relay processes, in addition to database, schema and brokers.
	Environment []string
	// RelayLog gets the output of the relays, and Logger the log of the handlers. Say prints a message for the user. Progress
	// reports how far a stage is.
	RelayLog io.Writer
	Logger   watermill.LoggerAdapter
	Say      func(format string, args ...any)
	Progress func(stage string, done, total int)

	// Tamper changes the evidence before it is judged; for tests. Nil leaves it as it is.
	Tamper func(*Evidence)
}

// Topics are the names of the topics.
type Topics struct{ Orders, Notifications string }

// All returns the topics and their dead-letter topics.
func (t Topics) All() []string {
	return []string{t.Orders, t.Notifications, t.deadLetters(), t.Notifications + ".dlq"}
}

func (t Topics) deadLetters() string { return t.Orders + ".dlq" }

// Consumers are the names of the handlers, in the inbox and as consumer groups.
type Consumers struct{ Projection, Notification string }

// DefaultConsumers are the names the order service gives them.
func DefaultConsumers() Consumers {
	return Consumers{Projection: orders.ProjectionConsumer, Notification: orders.NotificationConsumer}
}

// WithPrefix puts a prefix in front of each name.
func (c Consumers) WithPrefix(prefix string) Consumers {
	return Consumers{Projection: prefix + c.Projection, Notification: prefix + c.Notification}
}

// All are the consumer groups.
func (c Consumers) All() []string { return []string{c.Projection, c.Notification} }

// Result holds the verdict and the demo's own counts.
type Result struct {
	Verdict
	Orders     int // there at the end
	RolledBack int // transactions that were refused or failed, each with its event
	Retries    int // attempts of handlers that failed and were followed by another
	Killed     int // relays
}

// Run runs the demo and judges it. An error means that the demo could not run. Violations are in the result.
func Run(ctx context.Context, db *sql.DB, config Config) (result Result, err error) {
	d := &run{config: config, db: db, shop: &shop{}, faults: &faults{on: config.Chaos}}
	defer func() { err = errors.Join(err, d.stop()) }()
	if err := d.start(ctx); err != nil {
		return Result{}, err
	}
	if err := d.sell(ctx); err != nil {
		return Result{}, err
	}
	if err := d.settle(ctx); err != nil {
		return Result{}, err
	}
	if err := d.stop(); err != nil {
		return Result{}, err
	}
	evidence, err := gather(ctx, db, d.wire(), config.Topics, d.shop.committed)
	if err != nil {
		return Result{}, fmt.Errorf("gather evidence: %w", err)
	}
	evidence.LeftDead = d.left
	if config.Tamper != nil {
		config.Tamper(&evidence)
	}
	result = Result{Verdict: Judge(evidence), RolledBack: d.shop.rolledBack, Retries: d.faults.count(), Killed: d.killed}
	err = db.QueryRowContext(ctx, "select count(*) from millrace_demo.orders").Scan(&result.Orders)
	return result, err
}

type run struct {
	config Config
	db     *sql.DB
	shop   *shop
	faults *faults
	live   bool // Live runs it

	relays   relays
	killed   int
	left     []string // dead, on purpose
	pipeline *pipeline.Pipeline
	handling chan error
}

// start brings relays and handlers up and waits until they work.
func (d *run) start(ctx context.Context) error {
	if !d.config.Chaos {
		if err := orders.AcceptCurrency(ctx, d.db, orders.UnknownCurrency); err != nil {
			return err
		}
	}
	d.relays = relays{config: d.config, db: d.db}
	for range d.config.Relays {
		if err := d.relays.add(); err != nil {
			return err
		}
	}
	consuming := pipeline.Config{
		Connection: d.config.Brokers, Schema: d.config.Schema, ConsumeOnly: true,
		Retry:          middleware.Retry{InitialInterval: 20 * time.Millisecond},
		ReplayInterval: 200 * time.Millisecond,
	}
	if d.config.Alone {
		consuming.Broker = pipeline.Postgres
	}
	var err error
	if d.pipeline, err = pipeline.New(d.db, consuming, d.config.Logger); err != nil {
		return err
	}
	topics := d.config.Topics
	projecting := d.faults.middleware(orders.ProjectionConsumer)
	if d.live {
		projecting = d.faults.refuseOnce
	}
	err = errors.Join(
		d.pipeline.HandleWithEvents(d.config.Consumers.Projection, topics.Orders, topics.Notifications,
			handlers.JSONWithEvents(orders.Project), projecting),
		d.pipeline.Handle(d.config.Consumers.Notification, topics.Notifications,
			handlers.JSON(orders.Notify), d.faults.middleware(orders.NotificationConsumer)),
	)
	if err != nil {
		return err
	}
	d.handling = make(chan error, 1)
	go func() { d.handling <- d.pipeline.Run(context.WithoutCancel(ctx)) }()
	select {
	case <-d.pipeline.Running():
	case err := <-d.handling:
		d.handling = nil
		return errors.Join(errors.New("the handlers stopped unexpectedly"), err)
	case <-ctx.Done():
		return ctx.Err()
	}
	return d.relays.ready(ctx)
}

// stop ends handlers and relays and waits for them. It may be called again.
func (d *run) stop() error {
	var errs []error
	if d.handling != nil {
		errs = append(errs, d.pipeline.Close(), <-d.handling)
		d.handling = nil
	}
	return errors.Join(append(errs, d.relays.stop())...)
}

// sell applies all operations. With Chaos, it also kills a relay and duplicates records on the way.
func (d *run) sell(ctx context.Context) error {
	publisher, err := outbox.NewContextPublisher(outbox.PublisherConfig{Schema: d.config.Schema}, d.config.Logger)
	if err != nil {
		return err
	}
	defer func() { _ = publisher.Close() }()
	service := orders.NewService(d.db, publisher, outbox.Tables{Schema: d.config.Schema}, d.config.Topics.Orders)
	total := len(d.config.Operations)
	return d.shop.open(ctx, service, func(do func(orders.Operation) error) error {
		for n, operation := range d.config.Operations {
			if d.config.Chaos && n == total/3 {
				if err := d.killRelay(ctx); err != nil {
					return err
				}
			}
			if d.config.Chaos && n == total*2/3 {
				if err := d.duplicate(ctx, d.config.Topics.Orders); err != nil {
					return err
				}
			}
			if err := do(operation); err != nil {
				return err
			}
			d.config.Progress("operations", n+1, total)
		}
		return nil
	})
}

// counters is how many clients the shop serves at once. Operations on one order are served by one of them, in order.
const counters = 4

// shop sends operations to the order service and records the committed changes.
type shop struct {
	mu         sync.Mutex
	committed  []orders.Changed
	rolledBack int
}

// open applies the operations that feed supplies and waits for all of them.
func (s *shop) open(ctx context.Context, service *orders.Service, feed func(do func(orders.Operation) error) error) error {
	group, ctx := errgroup.WithContext(ctx)
	queues := make([]chan orders.Operation, counters)
	for i := range queues {
		queues[i] = make(chan orders.Operation)
		group.Go(func() error {
			for operation := range queues[i] {
				changed, err := service.Apply(ctx, operation)
				if err != nil && !orders.Refused(err) {
					return err
				}
				s.note(changed, err)
			}
			return nil
		})
	}
	group.Go(func() error {
		defer func() {
			for _, queue := range queues {
				close(queue)
			}
		}()
		return feed(func(o orders.Operation) error {
			hash := fnv.New32a()
			_, _ = hash.Write([]byte(o.OrderID))
			select {
			case queues[hash.Sum32()%counters] <- o:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		})
	})
	return group.Wait()
}

func (s *shop) note(changed orders.Changed, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil {
		s.rolledBack++
		return
	}
	s.committed = append(s.committed, changed)
}
