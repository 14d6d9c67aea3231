package forwarder

// This file makes a relay with Millrace's Kafka publisher use its outbox's cluster and partitioner. The relay calls admit before it
// registers and while it has a lease, so a relay of another cluster takes no shard. But a relay also registers while Kafka is down. So
// a batch must pass prepare, unless the destination is ready and the topic has been sent to.

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/database/destination"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/outage"
	"github.com/millrace-go/millrace/internal/transport"
)

//go:embed sql/placed.sql
var placedSQL string

// usedTopicsSQL limits the topics, because the first events wait while their records are read.
const usedTopicsSQL = `select topic from {{schema}}.outbox_topic where partitions > 1 and partitioner is null order by confirmed_at limit 20`

var partitionersDiffer = outage.Lines{
	Begins: "Another relay has replaced the outbox's partitioner, so keys move between partitions",
	Lasts:  "The outbox still has another partitioner than this relay",
	Ends:   "The outbox has this relay's partitioner again",
}

// kafkaDestination compares a publisher with the row of outbox_kafka. It is safe for concurrent use.
type kafkaDestination struct {
	kafka  *transport.Kafka
	db     *sql.DB
	schema string
	logger watermill.LoggerAdapter

	row      atomic.Pointer[destination.Row] // as last read; nil until the brokers have answered
	deciding chan struct{}                   // a lock, so that only one batch looks for the partitioner

	admitting sync.Mutex // keeps an older reading of the row from replacing a newer one
	readAt    time.Time  // when the reading of row began
	replaced  bool       // the publisher's Partitioner has been stored
	differs   outage.Log
}

// admit returns transport.ErrOtherCluster if the brokers' last answer came from another cluster than the outbox's. Otherwise it stores
// the cluster of an outbox that has none, and the publisher's Partitioner.
func (d *kafkaDestination) admit(ctx context.Context) error {
	asked := time.Now()
	d.admitting.Lock()
	defer d.admitting.Unlock()
	if d.readAt.After(asked) && d.ready() { // all topics of a starting relay ask at the same time
		return nil
	}
	began, cluster := time.Now(), d.kafka.Cluster()
	row, err := destination.Read(ctx, d.db, d.schema)
	if err != nil || cluster == "" {
		return err
	}
	if row.Cluster == "" {
		if _, err := destination.StoreCluster(ctx, d.db, d.schema, cluster, false); err != nil {
			return fmt.Errorf("store the outbox's cluster: %w", err)
		}
		if row, err = destination.Read(ctx, d.db, d.schema); err != nil { // another relay may have been first
			return err
		}
	}
	if err = row.Admits(cluster, d.schema); err == nil && d.kafka.Partitioner != "" {
		if row, err = d.replace(ctx, row); err != nil {
			return fmt.Errorf("store the outbox's partitioner: %w", err)
		}
	}
	d.row.Store(&row)
	d.readAt = began
	return err
}

// replace stores the publisher's Partitioner once. If it did so each time, two relays that disagree would take turns.
func (d *kafkaDestination) replace(ctx context.Context, row destination.Row) (destination.Row, error) {
	own := d.kafka.Partitioner
	if row.Assumed || row.Partitioner != own && !d.replaced {
		if err := destination.StorePartitioner(ctx, d.db, d.schema, own, true); err != nil {
			return row, err
		}
		if !row.Assumed {
			d.logger.Info("This relay's Partitioner replaces the outbox's, so keys move to other partitions",
				watermill.LogFields{"partitioner": own, "before": row.Partitioner})
		}
		row.Partitioner, row.Assumed = own, false
	}
	d.replaced = true
	var conflict error
	if row.Partitioner != own {
		conflict = fmt.Errorf("this relay has %q, and the outbox %q: give all relays the same Partitioner (kafka.partitioner), or none", own, row.Partitioner)
	}
	d.differs.Note(d.logger, partitionersDiffer, conflict)
	return row, nil
}

// ready reports whether batches may be sent without a statement.
func (d *kafkaDestination) ready() bool {
	row := d.row.Load()
	return row != nil && !row.Assumed && row.Cluster == d.kafka.Cluster()
}

// prepare returns the reason why a batch of the topic must not be sent now.
func (d *kafkaDestination) prepare(ctx context.Context, topic string) error {
	if err := d.kafka.Look(ctx, topic); err != nil {
		return err
	}
	if d.ready() {
		return nil
	}
	select {
	case d.deciding <- struct{}{}:
		defer func() { <-d.deciding }()
	case <-ctx.Done():
		return ctx.Err()
	}
	ctx, cancel := context.WithTimeout(ctx, sentBeforeTimeout)
	defer cancel()
	if err := d.admit(ctx); err != nil || d.ready() {
		return err
	}
	if err := d.decide(ctx, topic); err != nil {
		return fmt.Errorf("find the outbox's partitioner, because Partitioner (kafka.partitioner) is not set: %w", err)
	}
	return d.admit(ctx)
}

// except stores a topic's own partitioner, unless another relay has confirmed the topic first.
func (d *kafkaDestination) except(ctx context.Context, topic string, needed *transport.NeedsException) error {
	stored, err := destination.StoreException(ctx, d.db, d.schema, topic, needed.Partitioner, needed.Partitions)
	if stored {
		d.logger.Info("The topic keeps the partitioner of its earlier records", watermill.LogFields{"topic": topic, "partitioner": needed.Partitioner})
	}
	return err
}

// settle learns a topic's partitioner before its first send. It confirms the topic and then reads, because no relay can store an
// exception for a confirmed topic.
func (d *kafkaDestination) settle(ctx context.Context, topic string) error {
	if transport.Partitions(ctx) == 0 {
		if err := d.kafka.Confirm(ctx, topic); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, sentBeforeTimeout)
	defer cancel()
	return d.admit(ctx)
}

// decide replaces an assumed partitioner with that of the events sent before, because a relay of an earlier release stores none. It runs
// just before the first send, so that it also sees the events that such a relay has sent meanwhile.
func (d *kafkaDestination) decide(ctx context.Context, topic string) error {
	assumed := d.row.Load().Partitioner
	sent, err := postgres.Collect(ctx, d.db, func(p *transport.Placed) []any { return []any{&p.Topic, &p.Key, &p.Partition, &p.Partitions} },
		postgres.Statement(placedSQL, d.schema))
	if err != nil {
		return err
	}
	topics, err := postgres.Collect(ctx, d.db, func(topic *string) []any { return []any{topic} }, postgres.Statement(usedTopicsSQL, d.schema))
	if err != nil {
		return err
	}
	if len(topics) == 0 && assumed != destination.OfNewOutbox { // a publisher without CheckPartitions stores no topics
		topics = []string{topic}
	}
	found, err := d.kafka.Recognise(ctx, sent, topics)
	if err != nil {
		return err
	}
	if found != "" {
		d.logger.Info("The outbox keeps the partitioner of its earlier events", watermill.LogFields{"partitioner": found})
	}
	return destination.StorePartitioner(ctx, d.db, d.schema, cmp.Or(found, assumed), false)
}
