package integration_test

import (
	"bufio"
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	_ "github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/measure"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

// relayVariable marks a process as a relay and holds its relayOrder.
const relayVariable = "MILLRACE_TEST_RELAY"

// relayOrder configures a relay process.
type relayOrder struct {
	DSN     string
	Brokers []string
	Lease   time.Duration
	// PollInterval, BatchSize, CloseTimeout: see outbox.SubscriberConfig. Default 20 ms, and that of outbox.
	PollInterval time.Duration
	BatchSize    int
	CloseTimeout time.Duration
	// Pause is how long the publisher waits before each batch.
	Pause time.Duration
	// Signal is the signal that the process sends itself between the first acknowledgement and its receipt.
	Signal syscall.Signal
	// Parallelism replaces the publisher with that of watermill-kafka. The process is then killed once KillAfter is acknowledged.
	Parallelism int
	KillAfter   string
}

// process carries out an order as the only thing in its process, and returns the exit code.
func process(encoded string, order interface{ run() error }) int {
	err := json.Unmarshal([]byte(encoded), order)
	if err == nil {
		err = order.run()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}

// untilInputEnds returns a context that ends with the standard input.
func untilInputEnds() (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		_, _ = bufio.NewReader(os.Stdin).ReadString('\n')
		cancel()
	}()
	return ctx, cancel
}

// run runs the relay and prints its log. It prints "fenced" when the relay's receipts were refused.
func (o *relayOrder) run() error {
	db, err := sql.Open("postgres", o.DSN)
	if err != nil {
		return err
	}
	defer db.Close()
	publisher, err := o.publisher()
	if err != nil {
		return err
	}
	defer publisher.Close()
	config := outbox.SubscriberConfig{Lease: o.Lease, PollInterval: cmp.Or(o.PollInterval, 20*time.Millisecond), BatchSize: o.BatchSize, CloseTimeout: o.CloseTimeout}
	logger := watermill.NewStdLoggerWithOut(os.Stdout, false, false)
	f, err := forwarder.NewForwarder(db, publisher, forwarder.Config{Outbox: config, Parallelism: o.Parallelism}, logger)
	if err != nil {
		return err
	}
	ctx, cancel := untilInputEnds()
	defer cancel()
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGTERM)
	defer stop()
	go func() {
		for ticks := time.Tick(tick); ctx.Err() == nil; <-ticks {
			if f.Stats().Fenced > 0 {
				fmt.Println("fenced")
				return
			}
		}
	}()
	return f.Run(ctx)
}

func (o *relayOrder) publisher() (message.Publisher, error) {
	if o.Parallelism == 0 {
		publisher, err := kafka.NewPublisher(kafka.PublisherConfig{Connection: kafka.Connection{Brokers: o.Brokers}}, nil)
		return &signalling{Publisher: publisher, signal: o.Signal, pause: o.Pause}, err
	}
	return newWatermillPublisher(o.Brokers, func(id string) {
		if id == o.KillAfter {
			_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
			select {} // the signal may take a moment to reach every thread
		}
	})
}

// watermillPublisher is watermill-kafka's publisher with acks=all. It calls a hook after each acknowledgement.
type watermillPublisher struct {
	message.Publisher
	acknowledged func(id string)
}

func newWatermillPublisher(brokers []string, acknowledged func(id string)) (message.Publisher, error) {
	config := measure.Forwarder{Tuned: true}.PublisherConfig(brokers)
	client := config.OverwriteSaramaConfig
	client.Producer.Retry.Max, client.Metadata.Retry.Max = 1, 0 // so that the relay sees an outage soon
	publisher, err := wkafka.NewPublisher(config, nil)
	return watermillPublisher{publisher, acknowledged}, err
}

func (p watermillPublisher) Publish(topic string, msgs ...*message.Message) error {
	err := p.Publisher.Publish(topic, msgs...)
	if err == nil {
		p.acknowledged(msgs[0].UUID)
	}
	return err
}

// signalling sends its own process a signal between the broker's acknowledgement and the receipt, once.
type signalling struct {
	*kafka.Publisher
	signal syscall.Signal
	pause  time.Duration
	done   bool
}

func (p *signalling) Produce(
	ctx context.Context, topic string, generation uint64, msgs []*message.Message, onResult func(int, event.Receipt, error),
) {
	if p.pause > 0 {
		<-time.After(p.pause)
	}
	p.Publisher.Produce(ctx, topic, generation, msgs, func(i int, receipt event.Receipt, err error) {
		if err == nil && p.signal != 0 && !p.done {
			p.done = true
			continued := make(chan os.Signal, 1)
			signal.Notify(continued, syscall.SIGCONT)
			_ = syscall.Kill(os.Getpid(), p.signal)
			<-continued // the signal may take a moment to reach every thread
		}
		onResult(i, receipt, err)
	})
}

// child is a running relay process.
type child struct {
	cmd    *exec.Cmd
	fenced chan struct{}
	logs   *testkit.Log
}

// startRelayProcess starts a relay in a process of its own, which is gone when the test ends.
func (s *system) startRelayProcess(lease time.Duration, signal syscall.Signal) *child {
	s.t.Helper()
	return s.startRelay(relayOrder{Lease: lease, Signal: signal})
}

func (s *system) startRelay(order relayOrder) *child {
	s.t.Helper()
	order.DSN, order.Brokers = s.dsn, s.brokers
	c := &child{fenced: make(chan struct{}), logs: &testkit.Log{}}
	c.cmd, _ = s.startProcess(relayVariable, order, func(line string) {
		if line == "fenced" {
			close(c.fenced)
			return
		}
		c.logs.Info(line, nil)
	})
	return c
}

// startProcess starts this program with the order in the variable, which TestMain looks at. The process ends with its standard
// input, and is gone when the test ends. onLine is called for each line of its output.
func (s *system) startProcess(variable string, order any, onLine func(line string)) (*exec.Cmd, io.Closer) {
	s.t.Helper()
	encoded, err := json.Marshal(order)
	require.NoError(s.t, err)
	executable, err := os.Executable()
	require.NoError(s.t, err)
	cmd := exec.Command(executable)
	cmd.Env = append(os.Environ(), variable+"="+string(encoded))
	cmd.Stderr = os.Stderr
	input, err := cmd.StdinPipe()
	require.NoError(s.t, err)
	output, err := cmd.StdoutPipe()
	require.NoError(s.t, err)
	require.NoError(s.t, cmd.Start())
	read := make(chan struct{})
	go func() {
		defer close(read)
		for lines := bufio.NewScanner(output); lines.Scan(); {
			onLine(lines.Text())
		}
	}()
	s.t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = input.Close()
		<-read
		_ = cmd.Wait()
	})
	return cmd, input
}

// await waits until the kernel says that the process was stopped or ended by the signal.
func (c *child) await(s *system, signal syscall.Signal) {
	s.t.Helper()
	s.await(func() bool {
		var status syscall.WaitStatus
		_, err := syscall.Wait4(c.cmd.Process.Pid, &status, syscall.WNOHANG|syscall.WUNTRACED, nil)
		return err == nil && (status.Stopped() && status.StopSignal() == signal || status.Signaled() && status.Signal() == signal)
	})
}

func (c *child) signal(s *system, signal syscall.Signal) {
	s.t.Helper()
	require.NoError(s.t, syscall.Kill(c.cmd.Process.Pid, signal))
}

// consumerVariable marks a process as a consumer and holds its consumerOrder.
const consumerVariable = "MILLRACE_TEST_CONSUMER"

// sessionTimeout is how long a killed member keeps its partitions. It is the minimum that brokers allow.
const sessionTimeout = 6 * time.Second

// consumerOrder configures a consumer process.
type consumerOrder struct {
	DSN             string
	Brokers         []string
	Consumer, Topic string
	// KillBeforeCommit has the process kill itself when its first handler has returned.
	KillBeforeCommit bool
	// Steady replaces the handler's failures with this much work for each event.
	Steady time.Duration
	// CrashOn is the event_id at which a steady handler ends the process.
	CrashOn string
	// Deposit replaces the handler with one that reads the consumer's only balance and writes it back.
	Deposit bool
	// Slices replaces the handler with one that takes slices, and ends the process at CrashOn.
	Slices bool
	// Isolation, Parallelism, InstanceID: see pipeline.Config and kafka.SubscriberConfig.
	Isolation   inbox.Isolation
	Parallelism int
	InstanceID  string
}

// run runs the consumer, and prints "running" once it has started.
func (o *consumerOrder) run() error {
	db, err := sql.Open("postgres", o.DSN)
	if err != nil {
		return err
	}
	defer db.Close()
	db.SetMaxOpenConns(20)
	db.SetMaxIdleConns(20)
	timeout := time.Second + 100*o.Steady
	if o.Deposit { // its handlers queue for one row, and a busy machine must not make dead letters of them
		timeout = patience
	}
	p, err := pipeline.New(db, pipeline.Config{
		ConsumeOnly: true, Brokers: o.Brokers, HandlerTimeout: timeout, ReplayInterval: 20 * time.Millisecond,
		Retry:     middleware.Retry{MaxRetries: 2, InitialInterval: time.Millisecond},
		Park:      middleware.Park{MaxRounds: 1, MinDelay: 20 * time.Millisecond, MaxDelay: 100 * time.Millisecond},
		Isolation: o.Isolation,
		Subscriber: kafka.SubscriberConfig{
			SessionTimeout: sessionTimeout, CommitInterval: 100 * time.Millisecond, Parallelism: o.Parallelism, InstanceID: o.InstanceID,
		},
	}, nil)
	if err != nil {
		return err
	}
	handle := o.handle
	if o.Deposit {
		handle = o.deposit
	}
	if o.Slices {
		err = p.Consume(o.Consumer, handlers.ConsumerConfig{}, handlers.Event[change]{Topic: o.Topic, Type: changedType}.OnSlice(o.slice))
	} else {
		err = p.Handle(o.Consumer, o.Topic, handlers.Raw(handle), o.kill)
	}
	if err != nil {
		return err
	}
	ctx, cancel := untilInputEnds()
	defer cancel()
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGTERM)
	defer stop()
	go func() {
		<-p.Running()
		fmt.Println("running")
	}()
	return p.Run(ctx)
}

// handle is a slow handler that can fail after its writes. Poison events always fail, in various ways. Other events fail one attempt in
// fifty, which is too rare for six failures in a row.
func (o *consumerOrder) handle(ctx context.Context, tx *sql.Tx, msg *message.Message) error {
	if err := effect(ctx, o.Consumer, msg); err != nil {
		return err
	}
	if _, err := tx.ExecContext(ctx, "select pg_sleep(0.01)"); err != nil {
		return err
	}
	id := msg.Metadata[event.IDKey]
	switch {
	case o.Steady > 0 && id == o.CrashOn:
		os.Exit(2)
	case o.Steady > 0:
		<-time.After(o.Steady)
	case strings.Contains(id, "poison") && len(id)%3 == 0:
		return event.Permanent(errFailed)
	case strings.Contains(id, "poison") && len(id)%3 == 1:
		panic("poison")
	case strings.Contains(id, "poison"), rand.IntN(50) == 0:
		return errFailed
	}
	return nil
}

// slice keeps its transaction open for a while, so that a kill meets it.
func (o *consumerOrder) slice(ctx context.Context, tx *sql.Tx, items []changeItem) error {
	for _, item := range items {
		if item.Message.Metadata[event.IDKey] == o.CrashOn {
			os.Exit(2)
		}
	}
	if err := effectOfAll(ctx, tx, o.Consumer, items); err != nil {
		return err
	}
	_, err := tx.ExecContext(ctx, "select pg_sleep(0.02)")
	return err
}

// change is the payload of orderEvent.
type change struct{ Version int }

type changeItem = handlers.Item[change]

const changedType = "order.changed"

func effectOfAll(ctx context.Context, tx *sql.Tx, consumer string, items []changeItem) error {
	ids := make([]string, len(items))
	for i, item := range items {
		ids[i] = item.Message.Metadata[event.IDKey]
	}
	_, err := tx.ExecContext(ctx, "insert into effect (consumer, event_id) select $1, unnest(string_to_array($2, ' '))", consumer, strings.Join(ids, " "))
	return err
}

// deposit counts its calls in the sequence calls, which no rollback undoes.
func (o *consumerOrder) deposit(ctx context.Context, tx *sql.Tx, msg *message.Message) error {
	var amount int
	if err := tx.QueryRowContext(ctx, "select amount, nextval('calls') from balance").Scan(&amount, new(int)); err != nil {
		return err
	}
	if _, err := tx.ExecContext(ctx, "update balance set amount = $1", amount+1); err != nil {
		return err
	}
	_, err := tx.ExecContext(ctx, "insert into effect (consumer, event_id) values ($1, $2)", o.Consumer, msg.Metadata[event.IDKey])
	return err
}

// kill is between the handler and the commit.
func (o *consumerOrder) kill(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		produced, err := h(msg)
		if o.KillBeforeCommit && err == nil {
			_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
			select {} // the signal may take a moment to reach every thread
		}
		return produced, err
	}
}

// member is a running consumer process.
type member struct {
	cmd   *exec.Cmd
	input io.Closer
}

// startMember starts a consumer in a process of its own and returns when it runs.
func (s *system) startMember(consumer string) *member {
	s.t.Helper()
	return s.startConsumer(consumerOrder{Brokers: s.brokers, Consumer: consumer})
}

func (s *system) startConsumer(order consumerOrder) *member {
	s.t.Helper()
	running := make(chan struct{})
	order.DSN, order.Topic = s.dsn, s.topic
	cmd, input := s.startProcess(consumerVariable, order, func(line string) {
		if line == "running" {
			close(running)
		}
	})
	testkit.Await(s.t, running, patience, "the consumer does not start")
	return &member{cmd, input}
}

// leave ends the process as a deployment does.
func (m *member) leave(s *system) {
	s.t.Helper()
	require.NoError(s.t, m.input.Close())
	require.NoError(s.t, m.cmd.Wait())
}

// kill ends it without a chance to finish anything.
func (m *member) kill(s *system) {
	s.t.Helper()
	require.NoError(s.t, m.cmd.Process.Kill())
	var ended *exec.ExitError
	require.True(s.t, errors.As(m.cmd.Wait(), &ended) && !ended.Exited())
}
