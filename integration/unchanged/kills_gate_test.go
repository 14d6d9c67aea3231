//go:build gate

package unchanged_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	wsql "github.com/ThreeDotsLabs/watermill-sql/v3/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

// replicaVariable marks a process as a replica, and holds its replicaOrder.
const replicaVariable = "MILLRACE_TEST_REPLICA"

type replicaOrder struct {
	DSN, Name, Topic, Instance string
	Brokers                    []string
	// The process sends itself Signal in the handler of the event At, after its effect.
	At     string
	Signal syscall.Signal
	Work   time.Duration // of each handler, besides its insert
	Stock  bool          // the subscriber is Watermill's own
	Fails  string        // the event that the handler refuses
	Relay  bool          // the process runs only a relay
}

func TestMain(m *testing.M) {
	if encoded := os.Getenv(replicaVariable); encoded != "" {
		if err := runReplica(encoded); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	m.Run()
}

// runReplica runs until its standard input ends.
func runReplica(encoded string) error {
	var o replicaOrder
	if err := json.Unmarshal([]byte(encoded), &o); err != nil {
		return err
	}
	db, err := sql.Open("postgres", o.DSN)
	if err != nil {
		return err
	}
	db.SetMaxIdleConns(8)
	if o.Relay {
		return runRelay(db, o.Brokers)
	}
	ended, router := make(chan error, 3), message.NewDefaultRouter(watermill.NopLogger{})
	var subscriber message.Subscriber
	if o.Stock {
		subscriber, err = o.stockSubscriber(db)
	} else {
		subscriber, err = o.movedSubscriber(db, ended)
	}
	if err != nil {
		return err
	}
	router.AddConsumerHandler("bill", o.Topic, subscriber, func(msg *message.Message) error {
		if string(msg.Payload) == o.Fails {
			return errNotYet
		}
		_, err := db.ExecContext(msg.Context(), "insert into effect (payload) select $1::text from pg_sleep($2)", string(msg.Payload), o.Work.Seconds())
		if string(msg.Payload) == o.At {
			err = errors.Join(err, syscall.Kill(os.Getpid(), o.Signal))
		}
		return err
	})
	go func() { ended <- router.Run(context.Background()) }()
	go func() { _, err := io.Copy(io.Discard, os.Stdin); ended <- err }()
	return <-ended
}

func (o replicaOrder) movedSubscriber(db *sql.DB, ended chan<- error) (message.Subscriber, error) {
	config := configFor(o.Brokers)
	config.ConsumeOnly, config.MaxCrashes, config.Subscriber.SessionTimeout = true, 4, 3*time.Second
	if o.Brokers != nil {
		config.Subscriber.InstanceID, config.Subscriber.SessionTimeout = o.Instance, 6*time.Second
	}
	p, err := pipeline.New(db, config, nil)
	if err != nil {
		return nil, err
	}
	go func() { ended <- p.Run(context.Background()) }()
	return p.SubscriberWith(o.Name, handlers.ConsumerConfig{NoTransaction: true})
}

func (o replicaOrder) stockSubscriber(db *sql.DB) (message.Subscriber, error) {
	if o.Brokers == nil {
		return wsql.NewSubscriber(db, wsql.SubscriberConfig{
			SchemaAdapter: wsql.DefaultPostgreSQLSchema{}, OffsetsAdapter: wsql.DefaultPostgreSQLOffsetsAdapter{}, InitializeSchema: true,
		}, nil)
	}
	config := wkafka.DefaultSaramaSubscriberConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	return wkafka.NewSubscriber(wkafka.SubscriberConfig{
		Brokers: o.Brokers, Unmarshaler: wkafka.DefaultMarshaler{}, ConsumerGroup: o.Name, OverwriteSaramaConfig: config,
	}, nil)
}

// process starts a replica. ended is closed when it has exited.
func (s *service) process(instance, at string, signal syscall.Signal) (process *os.Process, ended <-chan struct{}) {
	s.t.Helper()
	return s.processWith(replicaOrder{Instance: instance, At: at, Signal: signal})
}

func (s *service) processWith(o replicaOrder) (process *os.Process, ended <-chan struct{}) {
	s.t.Helper()
	o.DSN, o.Name, o.Topic, o.Brokers = s.dsn, s.name, s.topic, s.config.Brokers
	testkit.Exec(s.t, s.db, "create table if not exists effect (n serial, payload text)")
	order, err := json.Marshal(o)
	require.NoError(s.t, err)
	command := exec.CommandContext(s.t.Context(), os.Args[0])
	command.Env, command.Stderr = append(os.Environ(), replicaVariable+"="+string(order)), os.Stderr
	_, err = command.StdinPipe()
	require.NoError(s.t, err)
	require.NoError(s.t, command.Start())
	exited := make(chan struct{})
	go func() { _ = command.Wait(); close(exited) }() // each of these processes is killed
	s.t.Cleanup(func() { <-exited })
	return command.Process, exited
}

func (s *service) effects() []string {
	return testkit.Column[string](s.t, s.db, "select payload from effect order by n")
}

func TestAKillLosesNothingAndAKeyEndsWithItsNewestEvent(t *testing.T) {
	onBothBrokers(t, func(t *testing.T, s *service) {
		want, kills := series("a", 0, 1500), []string{"a-450", "a-1400", "a-1499"}
		s.backlog(want...)
		for _, at := range kills {
			_, ended := s.process("one", at, syscall.SIGKILL)
			await(t, ended, "the replica is killed")
		}
		s.process("one", "", 0)
		s.awaitRows("done", len(want))
		effects := s.effects()
		t.Logf("%d events repeated in %d kills", len(effects)-len(want), len(kills))
		require.Equal(testkit.Promise(t), want, testkit.FirstCopies(slices.Clone(effects)))
		require.Equal(testkit.Promise(t), want[len(want)-1], effects[len(effects)-1])
		require.LessOrEqual(t, len(effects)-len(want), 100*len(kills))
	})
}

func TestAFrozenReplicaLosesNothing(t *testing.T) {
	onBothBrokers(t, func(t *testing.T, s *service) {
		want := series("a", 0, 600)
		s.backlog(want...)
		frozen, _ := s.process("one", "a-300", syscall.SIGSTOP)
		s.eventually("the replica freezes", func() bool { return len(s.effects()) > 300 })
		s.process("two", "", 0)
		s.awaitRows("done", len(want))
		require.NoError(t, frozen.Signal(syscall.SIGCONT))
		s.backlog("a-600")
		s.awaitRows("done", len(want)+1)
		require.Equal(testkit.Promise(t), series("a", 0, 601), testkit.FirstCopies(s.effects()))
	})
}

func TestAnEventThatCrashesItsProcessIsTheOnlyDeadLetter(t *testing.T) {
	onBothBrokers(t, func(t *testing.T, s *service) {
		want, crasher := series("a", 0, 500), "a-400"
		s.backlog(want...)
		if s.config.Brokers != nil { // this one's id is taken
			crasher = "crash"
			testkit.Produce(t, record(s.topic, "1", crasher, event.IDKey, "a-0"), record(s.topic, "2", "a-500"))
			want = append(want, crasher, "a-500")
		}
		crashes := 0
		_, ended := s.process("one", crasher, syscall.SIGKILL)
		for deadline := time.After(5 * patience); s.rows("done") < len(want)-1; {
			select {
			case <-ended:
				crashes++
				_, ended = s.process("one", crasher, syscall.SIGKILL)
			case <-time.After(10 * tick):
			case <-deadline:
				require.FailNow(t, "the event is not given up", "%d crashes", crashes)
			}
		}
		require.Equal(testkit.Promise(t), []string{crasher}, testkit.Column[string](t, s.db, "select convert_from(payload, 'utf8') from millrace.inbox where state = 'dead'"))
		require.Equal(testkit.Promise(t), want, testkit.FirstCopies(s.effects()))
		require.LessOrEqual(t, crashes, 4+3)
	})
}
