//go:build gate

package failover_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/pipeline"
)

const (
	// serviceVariable marks a process as a replica of the bank, and holds its bankService.
	serviceVariable = "MILLRACE_TEST_BANK"

	// Each replica writes to its own accounts, so that a frozen one blocks no other writer.
	accountsPerReplica = 8
	depositInterval    = 125 * time.Millisecond

	// An account counts its committed deposits, so the table says which effects must exist.
	bankTablesSQL = `create table account (id int primary key, deposits int not null default 0, open bool not null default true);
		create table effect (seq bigserial primary key, account int, deposit int, replica int);
		create index on effect (account, deposit)`
	// An account takes at most five deposits ahead of its effects. On a busy machine, the backlog would otherwise grow without end.
	depositSQL = `update account set deposits = deposits + 1
		where id = $1 and open and deposits < 5 + (select coalesce(max(deposit), 0) from effect where account = $1) returning deposits`
	// The pause lets many accidents meet an open transaction.
	effectSQL = "insert into effect (account, deposit, replica) select $1::int, $2::int, $3::int from pg_sleep(0.01)"
)

func TestMain(m *testing.M) {
	settings := os.Getenv(serviceVariable)
	if settings == "" {
		os.Exit(m.Run())
	}
	var s bankService
	if err := json.Unmarshal([]byte(settings), &s); err != nil {
		log.Fatal(err)
	}
	log.SetPrefix(fmt.Sprintf("replica %d: ", s.Replica))
	log.SetFlags(log.Ltime | log.Lmicroseconds)
	if err := s.serve(context.Background()); err != nil {
		log.Fatal(err)
	}
}

// bankService is a process with default settings that writes deposits, relays them and handles them.
type bankService struct {
	Replica              int
	DSN, Topic, Consumer string
	Broker               pipeline.Broker
	Brokers              []string
}

func (s bankService) serve(ctx context.Context) error {
	p, err := pipeline.Open(ctx, s.DSN, pipeline.Config{Broker: s.Broker, Brokers: s.Brokers}, nil)
	if err != nil {
		return err
	}
	subscriber, err := p.Subscriber(s.Consumer)
	if err != nil {
		return errors.Join(err, p.Close())
	}
	router := message.NewDefaultRouter(watermill.NewSlogLogger(nil))
	router.AddMiddleware(p.Middleware)
	router.AddConsumerHandler("book", s.Topic, subscriber, s.book)
	go s.write(ctx, p)
	return p.Serve(ctx, router.Run)
}

// write deposits to each of the replica's accounts in turn, until the process ends.
func (s bankService) write(ctx context.Context, p *pipeline.Pipeline) {
	ticks := time.Tick(depositInterval)
	for n := 0; ; n++ {
		<-ticks
		account := s.Replica*accountsPerReplica + n%accountsPerReplica
		err := p.JoinTx(ctx, func(ctx context.Context, tx *sql.Tx) error { return s.deposit(ctx, tx, p, account) })
		if err != nil && !errors.Is(err, sql.ErrNoRows) { // the account is closed, or too far ahead
			log.Print("a deposit failed: ", err)
		}
	}
}

func (s bankService) deposit(ctx context.Context, tx *sql.Tx, p *pipeline.Pipeline, account int) error {
	var number string
	if err := tx.QueryRowContext(ctx, depositSQL, account).Scan(&number); err != nil {
		return err
	}
	msg := message.NewMessageWithContext(ctx, watermill.NewUUID(), []byte(number))
	msg.Metadata.Set(event.PartitionKeyKey, strconv.Itoa(account))
	msg.Metadata.Set("account", strconv.Itoa(account))
	return p.Publisher().Publish(s.Topic, msg)
}

func (s bankService) book(msg *message.Message) error {
	tx, ok := event.TxFromContext(msg.Context())
	if !ok {
		return errors.New("the message has no transaction")
	}
	_, err := tx.ExecContext(msg.Context(), effectSQL, msg.Metadata.Get("account"), string(msg.Payload), s.Replica)
	return err
}
