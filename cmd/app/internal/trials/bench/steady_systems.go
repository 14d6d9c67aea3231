package bench

import (
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/child"
	"github.com/millrace-go/millrace/internal/tools/measure"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
	"github.com/millrace-go/millrace/retention"
)

//go:embed sql/steady_ages.sql
var steadyAgesSQL string

// runMillrace drives a pipeline. It returns the processor time of the upkeep processes, if there are any.
func (t *trial) runMillrace(ctx context.Context) (time.Duration, error) {
	drive := func(*child.Process) error {
		c, err := t.newMillrace(ctx)
		if err != nil {
			return err
		}
		return t.drive(ctx, c)
	}
	if t.UpkeepProcesses == 0 || t.system == SystemWithoutUpkeep {
		return 0, drive(nil)
	}
	window, interval := t.Window.String(), t.Interval().String()
	used, err := t.with("reconcile,retention", t.UpkeepProcesses, []string{
		"MILLRACE_RETENTION_OUTBOX=" + window, "MILLRACE_INBOX_DEDUP_WINDOW=" + window, "MILLRACE_RETENTION_ACCEPT_UNLIMITED_TOPICS=true",
		"MILLRACE_RETENTION_INTERVAL=" + interval, "MILLRACE_RECONCILE_INTERVAL=" + interval,
	}, drive)
	return used.cpu, err
}

// newMillrace returns a pipeline with the defaults of a service, which writes and handles a declared event. Only the ages and
// intervals of its upkeep are shorter.
func (t *trial) newMillrace(ctx context.Context) (contestant, error) {
	config := pipeline.Config{Connection: t.Brokers, Batch: t.batch, Upkeep: pipeline.UpkeepConfig{Mode: pipeline.UpkeepOff}}
	if t.UpkeepProcesses == 0 && t.system != SystemWithoutUpkeep {
		config.Upkeep = pipeline.UpkeepConfig{
			Interval:  t.Interval(),
			Retention: retention.Config{Outbox: t.Window, Inbox: t.Window, Interval: t.Interval(), AcceptUnlimitedTopics: true},
		}
	}
	places := map[string]int{}
	for n, c := range t.consumers {
		places[c.group()] = n
	}
	config.OnApplied = func(consumer string, _ *message.Message) {
		if place, counts := places[consumer]; counts {
			t.throttle.handled[place].Add(1)
		}
	}
	p, err := pipeline.Open(ctx, t.url, config, t.logger)
	if err != nil {
		return contestant{}, err
	}
	changed := handlers.Event[orderChange]{
		Topic: t.writers.topic, Type: eventType, Aggregate: aggregateType, AggregateID: func(c orderChange) string { return c.OrderID },
	}
	for _, c := range t.consumers {
		route := changed.On(func(ctx context.Context, _ *sql.Tx, change orderChange) error { return c.insert(ctx, change.Event) })
		if err := p.Consume(c.group(), handlers.ConsumerConfig{}, route); err != nil {
			return contestant{}, errors.Join(err, p.Close())
		}
	}
	if err := t.addSkippers(p); err != nil {
		return contestant{}, errors.Join(err, p.Close())
	}
	c := contestant{run: p.Run, close: p.Close, commit: func(ctx context.Context, numbers []int, again bool) error {
		err := p.JoinTx(ctx, func(ctx context.Context, tx *sql.Tx) error {
			if err := t.business(ctx, tx, numbers[0]); err != nil {
				return err
			}
			if t.workload == WorkloadBatch { // A declaration writes one event for each call. Watermill's writers pass a list too.
				return p.Outbox().Publish(changed.Topic, t.messages(ctx, numbers)...)
			}
			return changed.Publish(ctx, p.Outbox(), t.load.change(numbers[0]), event.WithID(eventID(numbers[0])))
		})
		if again && errors.Is(err, outbox.ErrConflict) { // the earlier attempt has committed
			return nil
		}
		return err
	}}
	if t.system != SystemWithoutUpkeep {
		c.agesSQL = steadyAgesSQL
	}
	return c, nil
}

func (t *trial) messages(ctx context.Context, numbers []int) []*message.Message {
	messages := make([]*message.Message, len(numbers))
	for i, n := range numbers {
		messages[i] = t.load.event(n)
		messages[i].SetContext(ctx)
	}
	return messages
}

const (
	stockAgesSQL   = "select 0, extract(epoch from now() - coalesce(min(handled_at), now()))::float8 from handled"
	stockDeleteSQL = "delete from handled where handled_at < now() - $1::float8 * interval '1 second'"
)

var stockForwarder = measure.Forwarder{Tuned: true}

// runWatermill drives Watermill's nearest equivalent: its forwarder on a queue table that deletes acknowledged rows, a handler with
// an insert-or-ignore for each partition, and a periodic DELETE. It keeps no sent event, counts no versions and proves nothing.
func (t *trial) runWatermill(ctx context.Context) (err error) {
	pool, err := new(roundTrips).open(DriverPGX, t.url, 2*Writers) // nothing waits for a connection
	if err != nil {
		return err
	}
	defer pool.Close()
	_, err = t.db.ExecContext(ctx, `create table handled (event_id text collate "C" primary key, handled_at timestamptz not null default now());
		create index on handled (handled_at)`)
	if err != nil {
		return fmt.Errorf("make tables: %w", err)
	}
	if err := stockForwarder.CreateTables(pool); err != nil {
		return err
	}
	router, err := message.NewRouter(message.RouterConfig{CloseTimeout: patience}, t.logger)
	if err != nil {
		return err
	}
	config := stockForwarder.PublisherConfig(t.Brokers.Brokers)
	if err := t.connectStock(config.OverwriteSaramaConfig); err != nil {
		return err
	}
	publisher, err := wkafka.NewPublisher(config, t.logger)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, publisher.Close()) }()
	if err := errors.Join(stockForwarder.Add(router, pool, publisher, t.logger), t.addStockConsumer(router, pool)); err != nil {
		return err
	}
	both, ctx := errgroup.WithContext(ctx)
	deleting, stop := context.WithCancel(ctx)
	defer stop()
	both.Go(func() error { return t.repeat(deleting, t.Interval(), stockDeleteSQL, t.Window.Seconds()) })
	both.Go(func() error {
		defer stop()
		commit := func(ctx context.Context, numbers []int, _ bool) error {
			return readCommitted.IndependentTx(ctx, pool, func(ctx context.Context, tx *sql.Tx) error { return t.publishStock(ctx, tx, numbers) })
		}
		return t.drive(ctx, contestant{run: router.Run, close: router.Close, commit: commit, agesSQL: stockAgesSQL})
	})
	return both.Wait()
}

func (t *trial) addStockConsumer(router *message.Router, pool *sql.DB) error {
	c := t.consumers[0]
	c.db = pool
	subscriber, err := c.stockSubscriber(t.logger)
	if err != nil {
		return err
	}
	handle := func(msg *message.Message) error { // It decodes the payload, as a declared route does.
		var change orderChange
		if err := json.Unmarshal(msg.Payload, &change); err != nil {
			return err
		}
		return c.insert(msg.Context(), change.Event)
	}
	router.AddConsumerHandler(c.name, t.writers.topic, subscriber, func(msg *message.Message) error {
		err := c.once(msg, handle)
		if err == nil {
			t.throttle.handled[0].Add(1)
		}
		return err
	})
	return nil
}

func (t *trial) publishStock(ctx context.Context, tx *sql.Tx, numbers []int) error {
	if err := t.business(ctx, tx, numbers[0]); err != nil {
		return err
	}
	return stockForwarder.Write(tx, t.writers.topic, t.messages(ctx, numbers))
}
