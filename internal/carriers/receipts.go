package carriers

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/google/uuid"

	"github.com/millrace-go/millrace/internal/base/finite"
	"github.com/millrace-go/millrace/internal/database/lease"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/guard"
	"github.com/millrace-go/millrace/internal/process/loop"
	"github.com/millrace-go/millrace/internal/process/outage"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/outbox"
)

var (
	//go:embed sql/lease_clear.sql
	leaseClearSQL string
	//go:embed sql/lease_take.sql
	leaseTakeSQL string
	//go:embed sql/lease_renew.sql
	leaseRenewSQL string
	//go:embed sql/lease_leave.sql
	leaseLeaveSQL string
)

var receiptsFail = outage.Lines{
	Begins: "Receipts cannot be read from the topics; trying again until they can",
	Lasts:  "Receipts still cannot be read from the topics",
	Ends:   "Receipts are read from the topics again",
}

// errLeaseLost means that another process reads the receipts, or the carrier or the database's incarnation has changed.
var errLeaseLost = errors.New("lease lost")

// ReceiptsConfig configures Receipts.
type ReceiptsConfig struct {
	// Schema holds the outbox. The default is outbox.DefaultSchema.
	Schema string
	// Kafka is required. Its user must be allowed to describe and read the outbox's topics. No consumer group is used.
	Kafka kafka.Connection
	// Name identifies this process in carrier.Status and in the register of relays. The default is the host name and the process id.
	Name string
	// Lease is how long another process waits after this one has stopped answering. The default is 10 s, the minimum 500 ms.
	Lease time.Duration
	// Interval is the pause between two looks at the outbox, for topics to read and for lost events. The default is 1 s.
	Interval time.Duration
	// RelayStats is optional: the Stats function of a relay in this process. Receipts then asks the database only while that relay
	// stands by.
	RelayStats func() outbox.Stats
}

func (c *ReceiptsConfig) setDefaults() {
	finite.Times(&c.Lease, &c.Interval)
	c.Schema = cmp.Or(c.Schema, postgres.DefaultSchema)
	if c.Name == "" {
		host, _ := os.Hostname() // a name is only for people
		c.Name = fmt.Sprintf("%s:%d", cmp.Or(host, "unknown"), os.Getpid())
	}
	c.Lease = cmp.Or(c.Lease, 10*time.Second)
	c.Interval = cmp.Or(c.Interval, time.Second)
}

// Validate returns an error that names every invalid field.
func (c ReceiptsConfig) Validate() error {
	c.setDefaults()
	errs := []error{postgres.ValidateSchema(c.Schema)}
	if err := c.Kafka.Validate(); err != nil {
		errs = append(errs, fmt.Errorf("Kafka: %w", err))
	}
	if c.Lease < 500*time.Millisecond {
		errs = append(errs, fmt.Errorf("Lease %s is shorter than 500ms", c.Lease))
	}
	if c.Interval < 0 {
		errs = append(errs, fmt.Errorf("Interval %s is negative", c.Interval))
	}
	return errors.Join(errs...)
}

// Receipts reads the topics while Debezium is the carrier, and writes a receipt for each event that has arrived. Run it in any number
// of processes, with the privileges of a relay. One of them works at a time, and counts as the relay that owns all shards. It continues
// from the oldest event without a receipt, so it stores no offsets.
//
// It quarantines an event that is not in its topic although the slot has passed it, or is lost. Reconciliation reports that event as
// missing_in_topic, and a repair sends it. The connector needs a heartbeat for this, or its slot moves only with later events.
//
// It logs an error if a topic's number of partitions differs from the confirmed one, because Debezium then sends keys elsewhere.
//
// Receipts fires no timers: a relay with outbox.SubscriberConfig.StandBy does.
type Receipts struct {
	db         *sql.DB
	config     ReceiptsConfig
	logger     watermill.LoggerAdapter
	loop       *loop.Loop
	partitions *outbox.Partitions
}

// NewReceipts returns a reader of receipts. It contacts no server before Run. The logger may be nil.
func NewReceipts(db *sql.DB, config ReceiptsConfig, logger watermill.LoggerAdapter) (*Receipts, error) {
	config.setDefaults()
	if err := config.Validate(); err != nil {
		return nil, fmt.Errorf("carrier: invalid ReceiptsConfig: %w", err)
	}
	if db == nil {
		return nil, errors.New("carrier: db is nil")
	}
	if logger == nil {
		logger = watermill.NopLogger{}
	}
	partitions, err := outbox.NewPartitions(db, config.Schema)
	if err != nil {
		return nil, fmt.Errorf("carrier: %w", err)
	}
	return &Receipts{db: db, config: config, logger: logger, loop: loop.New(), partitions: partitions}, nil
}

// Run works until ctx ends or Close is called. It logs errors and tries again.
func (r *Receipts) Run(ctx context.Context) { r.loop.Run(ctx, r.run) }

// Running returns a channel that is closed once Run has started.
func (r *Receipts) Running() chan struct{} { return r.loop.Running() }

// Close stops Run and waits until it has given its lease back.
func (r *Receipts) Close() error {
	r.loop.Close()
	return nil
}

func (r *Receipts) run(ctx context.Context) {
	var current *reading
	loop.Repeat(ctx, func(ctx context.Context) (pause time.Duration, err error) {
		if current == nil {
			current, err = r.begin(ctx)
			if current == nil {
				return r.config.Interval, err
			}
		}
		if err = current.step(ctx); err == nil {
			return 0, current.topics.trouble()
		}
		// A write whose answer was lost may still be running. Giving the lease up waits for it, so no receipt is written twice.
		leaveErr := current.leave(ctx)
		current = nil
		if errors.Is(err, errLeaseLost) {
			err = leaveErr
		}
		return r.config.Interval, err
	}, r.logger, receiptsFail)
	if current != nil {
		if err := current.leave(ctx); err != nil {
			r.logger.Error("The lease for receipts could not be given back; it ends by itself", err, nil)
		}
	}
}

// begin takes the lease. It returns nil if relays are the carrier, or another process has the lease.
func (r *Receipts) begin(ctx context.Context) (*reading, error) {
	if r.config.RelayStats != nil {
		standsBy, err := guard.Ask(r.logger, "RelayStats", func() (bool, error) { return r.config.RelayStats().StandsBy, nil })
		if !standsBy {
			return nil, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, r.config.Lease)
	defer cancel()
	var wanted bool
	if err := postgres.QueryRow(ctx, r.db, r.query(leaseClearSQL)).Scan(&wanted); err != nil || !wanted {
		return nil, err
	}
	x := &reading{Receipts: r, topics: newTopics(r.config.Kafka, r.logger), checkpoint: checkpoint{Snapshot: "1:1:", WAL: "0/0"}}
	x.counted = map[string]int32{}
	x.lease = lease.OnRow(r.db, r.query(leaseRenewSQL), r.config.Lease, errLeaseLost)
	x.lease.ID = uuid.NewString()
	err := lease.Write(ctx, r.db, []any{&x.lease.Until, &x.anchor}, r.query(leaseTakeSQL), x.lease.ID, r.config.Name, r.config.Lease.Milliseconds())
	switch {
	case errors.Is(err, sql.ErrNoRows), postgres.State(err) == postgres.WrongCarrier:
		return nil, nil
	case err != nil:
		return nil, err
	}
	r.logger.Info("Debezium is the carrier: this process reads the receipts from the topics", nil)
	return x, nil
}

func (r *reading) leave(ctx context.Context) error {
	r.topics.close()
	r.logger.Info("This process no longer reads the receipts", nil)
	ctx, cancel := postgres.Settling(ctx)
	defer cancel()
	_, err := postgres.Exec(ctx, r.db, r.query(leaseLeaveSQL), r.lease.ID)
	return err
}

func (r *Receipts) query(statement string) string {
	return postgres.Statement(statement, r.config.Schema)
}
