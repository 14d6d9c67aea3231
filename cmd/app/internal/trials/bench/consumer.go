package bench

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/pipeline"
)

// consumer is one of the compared consumers. It has its own consumer group and table.
type consumer struct {
	stage  *stage
	name   string
	batch  int // of pipelines
	events int
	write  func(ctx context.Context, query string, args ...any) error
	db     *sql.DB
	trips  roundTrips

	handled     chan struct{} // closed when all events are handled
	mu          sync.Mutex
	first, last time.Time
	each        []time.Duration
}

// singleParallelism is how many events a pipeline without batches handles at once.
const singleParallelism = 16

// enter is the business write of every consumer. The table has no unique key, so duplicates show.
func (c *consumer) enter(msg *message.Message) error {
	n, err := quickNumber(msg.Metadata[event.IDKey])
	if err != nil {
		return event.Permanent(err)
	}
	return c.insert(msg.Context(), n)
}

func (c *consumer) insert(ctx context.Context, n int) error {
	return c.write(ctx, "insert into entry_"+c.name+" (account, event) values ($1, $2)", n%c.stage.load.aggregates, n)
}

// awaited is event.QueueInsert for a handler that waits for the answer.
func awaited(ctx context.Context, query string, args ...any) error {
	tx, ok := event.TxFromContext(ctx)
	if !ok {
		return event.ErrNoTx
	}
	_, err := tx.ExecContext(ctx, query, args...)
	return err
}

// quickNumber is number without validation, which would cost more than the rest of the handler.
func quickNumber(id string) (int, error) {
	n, err := strconv.ParseUint(id[max(len(id)-12, 0):], 16, 32)
	return int(n), err
}

// timed is the outermost middleware. It measures each message that succeeds.
func (c *consumer) timed(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		began := time.Now()
		produced, err := h(msg)
		if err == nil {
			c.took(began, time.Now())
		}
		return produced, err
	}
}

func (c *consumer) took(began, ended time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.each) == 0 {
		c.first = began
	}
	if len(c.each) < c.events { // Events that are handled during the shutdown do not count.
		c.last = ended
	}
	c.each = append(c.each, ended.Sub(began))
	if len(c.each) == c.events {
		close(c.handled)
	}
}

func (c *consumer) count() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.each)
}

// group is the consumer group and the inbox's name of the consumer.
func (c *consumer) group() string { return c.stage.topic(c.name) }

// runPipeline runs a pipeline until all events are handled.
func (c *consumer) runPipeline(ctx context.Context) error {
	config := pipeline.Config{Connection: c.stage.Brokers, ConsumeOnly: true, Batch: c.batch}
	if c.batch == 0 {
		config.Subscriber.Parallelism = singleParallelism
	}
	p, err := pipeline.New(c.db, config, nil)
	if err != nil {
		return err
	}
	p.Router().AddMiddleware(c.timed)
	if err := p.Handle(c.group(), c.stage.topic(consumeTopic), c.enter); err != nil {
		return errors.Join(err, p.Close())
	}
	return c.until(ctx, p.Run, p.Close)
}

// runStock consumes with Watermill's router and Kafka subscriber, and a plain deduplication table.
func (c *consumer) runStock(ctx context.Context) error {
	router, err := message.NewRouter(message.RouterConfig{CloseTimeout: patience}, nil)
	if err != nil {
		return err
	}
	subscriber, err := c.stockSubscriber(nil)
	if err != nil {
		return err
	}
	router.AddMiddleware(c.timed)
	router.AddConsumerHandler(c.name, c.stage.topic(consumeTopic), subscriber, func(msg *message.Message) error { return c.once(msg, c.enter) })
	return c.until(ctx, router.Run, func() error { return errors.Join(router.Close(), subscriber.Close()) })
}

func (c *consumer) stockSubscriber(logger watermill.LoggerAdapter) (*wkafka.Subscriber, error) {
	config := wkafka.DefaultSaramaSubscriberConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	if err := c.stage.connectStock(config); err != nil {
		return nil, err
	}
	return wkafka.NewSubscriber(wkafka.SubscriberConfig{
		Brokers: c.stage.Brokers.Brokers, Unmarshaler: wkafka.DefaultMarshaler{}, OverwriteSaramaConfig: config, ConsumerGroup: c.group(),
	}, logger)
}

// connectStock tells a client of watermill-kafka how to reach the brokers.
func (b *stage) connectStock(config *sarama.Config) error {
	if b.Brokers.SASL.Mechanism != "" || b.Brokers.Login != nil {
		return errors.New("Watermill is only compared on brokers without SASL")
	}
	config.Net.TLS.Enable, config.Net.TLS.Config = b.Brokers.TLS != nil, b.Brokers.TLS
	return nil
}

// once deduplicates and handles an event in one transaction.
func (c *consumer) once(msg *message.Message, handle message.NoPublishHandlerFunc) error {
	ctx := msg.Context()
	tx, err := c.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback() //nolint:errcheck // nothing is left to roll back unless an error is on its way
	result, err := tx.ExecContext(ctx, "insert into handled (event_id) values ($1) on conflict do nothing", msg.Metadata[event.IDKey])
	if err != nil {
		return err
	}
	if n, err := result.RowsAffected(); n == 0 || err != nil {
		return err
	}
	msg.SetContext(event.ContextWithTx(ctx, tx))
	if err := handle(msg); err != nil {
		return err
	}
	return tx.Commit()
}

// until runs a router until all events are handled, or no more come.
func (c *consumer) until(ctx context.Context, run func(context.Context) error, stop func() error) error {
	ended := make(chan error, 1)
	go func() { ended <- run(ctx) }()
	err := c.await(ctx)
	return errors.Join(err, stop(), <-ended)
}

func (c *consumer) await(ctx context.Context) error {
	before := -1
	for {
		select {
		case <-c.handled:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(patience):
		}
		now := c.count()
		if now == before {
			return fmt.Errorf("%s: no event was handled for %s, %d of %d were", c.name, patience, now, c.events)
		}
		before = now
	}
}

// bareConnections is the number of concurrent transactions. An inbox.Batch uses the same number.
const bareConnections = 16

// runBare runs only the handler's statements, in transactions of one batch each, without Kafka, router or inbox. This is the
// upper limit for a consumer whose handlers wait for their statements.
func (c *consumer) runBare(ctx context.Context) error {
	all, ctx := errgroup.WithContext(ctx)
	all.SetLimit(bareConnections)
	for first := 0; first < c.events; first += inbox.MaxBatchSize {
		all.Go(func() error { return c.transact(ctx, first, min(first+inbox.MaxBatchSize, c.events)) })
	}
	return all.Wait()
}

// transact handles the events from first to end-1 in one transaction.
func (c *consumer) transact(ctx context.Context, first, end int) error {
	began := time.Now()
	err := readCommitted.IndependentTx(ctx, c.db, func(ctx context.Context, _ *sql.Tx) error {
		for n := first; n < end; n++ {
			msg := message.NewMessageWithContext(ctx, "", nil)
			msg.Metadata[event.IDKey] = eventID(n)
			if err := c.enter(msg); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	for range end - first {
		c.took(began, time.Now())
	}
	return nil
}
