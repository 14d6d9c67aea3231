package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/pipeline"
)

var errNoTransaction = errors.New("the message has no transaction")

// bytesBesideNote is about the size of a change's JSON without its note.
const bytesBesideNote = 50

// change is the event that every queue encodes and decodes.
type change struct {
	Event int    `json:"event"`
	Order string `json:"order_id"`
	Note  string `json:"note"`
}

func (t *queueTurn) newChange(n int) change {
	return change{n, aggregate(n, t.keysAt(n)), strings.Repeat("x", t.options.payload()-bytesBesideNote)}
}

// keysAt returns the number of keys at the nth event. After the backlog there are always many, because writers overlap and may
// commit in any order.
func (t *queueTurn) keysAt(n int) int {
	if n < t.options.events {
		return t.options.keys
	}
	return aggregates
}

// Kind implements river.JobArgs.
func (change) Kind() string { return eventType }

func (t *queueTurn) errorLog() *slog.Logger {
	return slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: &t.logLevel}))
}

type millraceQueue struct {
	batch               int
	loop, slices, kafka bool
}

func (m millraceQueue) open(ctx context.Context, t *queueTurn) (queue, error) {
	if err := migrations.Up(ctx, t.db, tablesOf(t.contender)); err != nil {
		return queue{}, err
	}
	config := pipeline.Config{Broker: pipeline.Postgres}
	if m.kafka {
		config = pipeline.Config{Brokers: t.brokers}
	}
	p, err := pipeline.Open(ctx, t.dsn, config, watermill.NewSlogLogger(t.errorLog()))
	if err != nil {
		return queue{}, err
	}
	if err := p.Consume(t.id, handlers.ConsumerConfig{Batch: m.batch}, m.route(t)); err != nil {
		return queue{}, errors.Join(err, p.Close())
	}
	return queue{write: t.writeThrough(p), run: p.Run, close: p.Close}, nil
}

func (t *queueTurn) changed() handlers.Event[change] {
	return handlers.Event[change]{Topic: t.topic, Type: eventType, Aggregate: "order", AggregateID: func(c change) string { return c.Order }}
}

func (t *queueTurn) writeThrough(p *pipeline.Pipeline) func(ctx context.Context, numbers []int) error {
	changed := t.changed()
	return func(ctx context.Context, numbers []int) error {
		return p.JoinTx(ctx, func(ctx context.Context, tx *sql.Tx) error {
			if _, err := tx.ExecContext(ctx, orderSQL, numbers[0]); err != nil {
				return err
			}
			for _, n := range numbers {
				if err := changed.Publish(ctx, p.Outbox(), t.newChange(n)); err != nil {
					return err
				}
			}
			return nil
		})
	}
}

func (t *queueTurn) insertEffect(ctx context.Context, tx *sql.Tx, c change) error {
	defer t.took(1)
	_, err := tx.ExecContext(ctx, effectSQL, c.Event)
	return err
}

func (m millraceQueue) route(t *queueTurn) handlers.Route {
	changed := t.changed()
	if m.loop {
		return changed.OnSlice(func(ctx context.Context, tx *sql.Tx, items []handlers.Item[change]) error {
			for _, item := range items {
				if err := t.insertEffect(ctx, tx, item.Value); err != nil {
					return item.Fail(err)
				}
			}
			return nil
		})
	}
	if !m.slices {
		return changed.On(t.insertEffect)
	}
	return changed.OnSlice(func(ctx context.Context, tx *sql.Tx, items []handlers.Item[change]) error {
		defer t.took(len(items))
		numbers := make([]int, len(items))
		for i, item := range items {
			numbers[i] = item.Value.Event
		}
		_, err := tx.ExecContext(ctx, "insert into effects (n) select unnest($1::int[])", numbers)
		return err
	})
}

// openWatermillSQL needs no table of handled ids, because the effect commits with the subscriber's offset.
func openWatermillSQL(_ context.Context, t *queueTurn) (queue, error) {
	const topic = "orders"
	schema := wsql.DefaultPostgreSQLSchema{SubscribeBatchSize: batch, GeneratePayloadType: func(string) string { return "bytea" }}
	logger := watermill.NewSlogLogger(t.errorLog())
	subscriber, err := wsql.NewSubscriber(wsql.BeginnerFromPgx(t.pool), wsql.SubscriberConfig{
		SchemaAdapter: schema, OffsetsAdapter: wsql.DefaultPostgreSQLOffsetsAdapter{}, PollInterval: 10 * time.Millisecond,
	}, logger)
	if err != nil {
		return queue{}, err
	}
	router, err := message.NewRouter(message.RouterConfig{}, logger)
	if err != nil {
		return queue{}, err
	}
	router.AddConsumerHandler(t.id, topic, subscriber, func(msg *message.Message) error {
		var c change
		if err := json.Unmarshal(msg.Payload, &c); err != nil {
			return err
		}
		tx, ok := wsql.TxFromContext(msg.Context())
		if !ok {
			return errNoTransaction
		}
		defer t.took(1)
		_, err := tx.ExecContext(msg.Context(), effectSQL, c.Event)
		return err
	})
	write := func(ctx context.Context, numbers []int) error {
		messages := make([]*message.Message, len(numbers))
		for i, n := range numbers {
			encoded, err := json.Marshal(t.newChange(n))
			if err != nil {
				return err
			}
			messages[i] = message.NewMessage(eventID(n), encoded)
		}
		return t.insertAnd(ctx, orderSQL, numbers[0], func(tx pgx.Tx) error {
			publisher, err := wsql.NewPublisher(wsql.TxFromPgx(tx), wsql.PublisherConfig{SchemaAdapter: schema}, logger)
			if err != nil {
				return err
			}
			return publisher.Publish(topic, messages...)
		})
	}
	return queue{write: write, run: router.Run, close: subscriber.Close}, subscriber.SubscribeInitialize(topic)
}

// riverQueue fetches at most one job for each worker in each cooldown, which is 100 ms by default.
type riverQueue struct {
	workers  int
	cooldown time.Duration
	// idempotent relies on a unique key of the effect, so River can complete jobs in batches.
	idempotent bool
}

func (r riverQueue) open(ctx context.Context, t *queueTurn) (queue, error) {
	driver := riverpgxv5.New(t.pool)
	migrator, err := rivermigrate.New(driver, &rivermigrate.Config{Logger: t.errorLog()})
	if err != nil {
		return queue{}, err
	}
	if _, err := migrator.Migrate(ctx, rivermigrate.DirectionUp, nil); err != nil {
		return queue{}, err
	}
	if r.idempotent {
		if err := t.exec(ctx, "create unique index on effects (n)"); err != nil {
			return queue{}, err
		}
	}
	workers := river.NewWorkers()
	river.AddWorker(workers, river.WorkFunc(func(ctx context.Context, job *river.Job[change]) error {
		return r.work(ctx, t, job)
	}))
	client, err := river.NewClient(driver, &river.Config{
		Queues:  map[string]river.QueueConfig{river.QueueDefault: {MaxWorkers: r.workers}},
		Workers: workers, FetchCooldown: r.cooldown, Logger: t.errorLog(),
	})
	if err != nil {
		return queue{}, err
	}
	write := func(ctx context.Context, numbers []int) error {
		jobs := make([]river.InsertManyParams, len(numbers))
		for i, n := range numbers {
			jobs[i].Args = t.newChange(n)
		}
		return t.insertAnd(ctx, orderSQL, numbers[0], func(tx pgx.Tx) error {
			_, err := client.InsertManyTx(ctx, tx, jobs)
			return err
		})
	}
	return queue{write: write, run: func(ctx context.Context) error {
		if err := client.Start(ctx); err != nil {
			return err
		}
		<-client.Stopped()
		return nil
	}}, nil
}

func (r riverQueue) work(ctx context.Context, t *queueTurn, job *river.Job[change]) error {
	if r.idempotent {
		defer t.took(1)
		_, err := t.pool.Exec(ctx, effectSQL+" on conflict do nothing", job.Args.Event)
		return err
	}
	return t.insertAnd(ctx, effectSQL, job.Args.Event, func(tx pgx.Tx) error {
		t.took(1)
		_, err := river.JobCompleteTx[*riverpgxv5.Driver](ctx, tx, job)
		return err
	})
}
