//go:build gate

package defaults_test

import (
	"bufio"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

// serviceVariable marks a process as a service, and holds its description.
const serviceVariable = "MILLRACE_TEST_SERVICE"

// The ways to publish and consume.
const (
	declared          = "declared"
	transactionalMode = "transactional mode"
	atLeastOnce       = "at-least-once mode"
)

const accounts = 10

const tables = `create table placed (n int primary key);
	create table effect (seq int generated always as identity, account int, n int);
	create table provider as select true as up;
	create table refused (n int);
	create table hanging (n int)`

func TestMain(m *testing.M) {
	if description := os.Getenv(serviceVariable); description == "" {
		m.Run()
	} else if err := serve(description); err != nil {
		log.Fatal(err)
	}
}

// deposit is the N-th of all deposits.
type deposit struct{ N int }

func (d deposit) account() string { return strconv.Itoa(d.N % accounts) }

// service publishes a deposit for each number on its standard input, and books all deposits. It stops when that input ends.
type service struct {
	Way, DSN, Topic, Consumer string
	Broker                    pipeline.Broker
	Brokers                   []string
	HangsAt                   int // the provider never answers this process about that deposit

	p *pipeline.Pipeline
}

func serve(description string) (err error) {
	var s service
	if err := json.Unmarshal([]byte(description), &s); err != nil {
		return err
	}
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	if s.p, err = pipeline.Open(ctx, s.DSN, pipeline.Config{Broker: s.Broker, Brokers: s.Brokers}, nil); err != nil {
		return err
	}
	run, err := s.consume()
	if err != nil {
		return err
	}
	go func() {
		defer stop()
		for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
			if err := s.place(ctx, lines.Text()); err != nil {
				log.Fatal(err)
			}
		}
	}()
	return s.p.Serve(ctx, run)
}

func (s *service) deposited() handlers.Event[deposit] {
	return handlers.Event[deposit]{Topic: s.Topic, Type: "deposited", Aggregate: "account", AggregateID: deposit.account}
}

func (s *service) place(ctx context.Context, number string) error {
	return s.p.JoinTx(ctx, func(ctx context.Context, tx *sql.Tx) error {
		var d deposit
		if err := tx.QueryRowContext(ctx, "insert into placed values ($1) returning n", number).Scan(&d.N); err != nil {
			return err
		}
		if s.Way == declared {
			return s.deposited().Publish(ctx, s.p.Outbox(), d)
		}
		msg := message.NewMessageWithContext(ctx, watermill.NewUUID(), fmt.Appendf(nil, `{"N": %d}`, d.N))
		msg.Metadata.Set("partition_key", d.account())
		return outbox.WithTx(s.p.Publisher(), tx).Publish(s.Topic, msg)
	})
}

// consume adds the consumer, and returns the function that runs its router, if it has one.
func (s *service) consume() (run func(context.Context) error, err error) {
	if s.Way == declared {
		book := func(ctx context.Context, tx *sql.Tx, d deposit) error { return s.book(ctx, tx, d) }
		return nil, s.p.Consume(s.Consumer, handlers.ConsumerConfig{}, s.deposited().On(book))
	}
	subscriber, err := s.p.SubscriberWith(s.Consumer, handlers.ConsumerConfig{NoTransaction: s.Way == atLeastOnce})
	if err != nil {
		return nil, err
	}
	router := message.NewDefaultRouter(watermill.NewSlogLogger(nil))
	if s.Way == transactionalMode {
		router.AddMiddleware(s.p.Middleware)
	}
	router.AddConsumerHandler("book", s.Topic, subscriber, func(msg *message.Message) error {
		var d deposit
		if err := json.Unmarshal(msg.Payload, &d); err != nil {
			return err
		}
		if tx, ok := event.TxFromContext(msg.Context()); ok {
			return s.book(msg.Context(), tx, d)
		}
		return s.book(msg.Context(), s.p.DB(), d)
	})
	return router.Run, nil
}

type executor interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// book is careless: it reports success after a cancelled call.
func (s *service) book(ctx context.Context, db executor, d deposit) error {
	if err := s.askProvider(ctx, d); ctx.Err() != nil {
		log.Printf("deposit %d is not booked: %v", d.N, err)
		return nil //nolint:nilerr // the mistake that the test is about
	} else if err != nil {
		return err
	}
	_, err := db.ExecContext(ctx, "insert into effect (account, n) values ($1, $2)", d.N%accounts, d.N)
	return err
}

// askProvider stands for a call to another system, so its rows outlast the handler's rollback.
func (s *service) askProvider(ctx context.Context, d deposit) error {
	if d.N == s.HangsAt {
		if _, err := s.p.DB().ExecContext(ctx, "insert into hanging values ($1)", d.N); err != nil {
			return err
		}
		<-ctx.Done()
		return ctx.Err()
	}
	var refused bool
	const ask = "with refusal as (insert into refused select $1::int from provider where not up) select not up from provider"
	if err := s.p.DB().QueryRowContext(ctx, ask, d.N).Scan(&refused); err != nil || !refused {
		return err
	}
	return errors.New("HTTP 503")
}
