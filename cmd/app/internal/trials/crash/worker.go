package crash

import (
	"bufio"
	"context"
	"crypto/sha256"
	"database/sql"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/recording"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/lab"
)

// worker is a child process that plays one role and may crash in it.
type worker struct {
	workerSpec
	db      *sql.DB
	trigger *trigger
	border  *border
	sockets sockets // to the broker
	logger  watermill.LoggerAdapter

	mu  sync.Mutex
	out *json.Encoder
}

// Work runs the encoded workerSpec until it is done or stdin ends, and returns the exit code. Run nothing else in the process.
func Work(encoded string, stdin io.Reader, stdout, stderr io.Writer) int {
	w := &worker{out: json.NewEncoder(stdout), logger: watermill.NewStdLoggerWithOut(stderr, false, false)}
	err := json.Unmarshal([]byte(encoded), &w.workerSpec)
	if err == nil {
		err = w.work(untilEnd(stdin))
	}
	if w.border != nil {
		w.say(word{Crossed: w.border.crossed.Load()})
	}
	if err != nil {
		_, _ = fmt.Fprintf(stderr, "%s: %v\n", w.Role, err)
		w.say(word{Failure: err.Error()})
		return 1
	}
	return 0
}

// untilEnd returns a context that ends with the input.
func untilEnd(input io.Reader) context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		_, _ = bufio.NewReader(input).ReadString('\n')
		cancel()
	}()
	return ctx
}

func (w *worker) work(ctx context.Context) error {
	w.trigger = &trigger{fault: w.Fault, report: w.say}
	if w.Count || w.KillAt > 0 {
		w.border = &border{killAt: w.KillAt, trigger: w.trigger}
	}
	c := &connector{dsn: w.DSN, trigger: w.trigger, border: w.border}
	if w.OnPostgres {
		c.sockets = &w.sockets
	}
	w.db = sql.OpenDB(c)
	defer w.db.Close()
	w.db.SetMaxOpenConns(8)
	w.db.SetMaxIdleConns(8)
	return map[role]func(context.Context) error{
		writerRole: w.write, relayRole: w.relay, consumerRole: w.consume, replayRole: w.replay, purgeRole: w.purge, cleanRole: w.clean,
		reconcileRole: w.reconcile, migrateRole: w.migrate,
	}[w.Role](ctx)
}

func (w *worker) journal() (*recording.Journal, error) {
	return recording.NewJournal(recording.JournalConfig{Schema: w.Schema + journalSuffix})
}

// say sends a message to the parent.
func (w *worker) say(said word) {
	w.mu.Lock()
	defer w.mu.Unlock()
	said.At = time.Now()
	_ = w.out.Encode(said) // If the parent is gone, the worker ends too.
}

// brokers is how to reach Kafka.
func (w *worker) brokers() kafka.Connection {
	return kafka.Connection{Brokers: w.Brokers, Dialer: w.dialBroker}
}

func (w *worker) dialBroker(ctx context.Context, network, address string) (net.Conn, error) {
	dialer := net.Dialer{Timeout: 10 * time.Second}
	opened, err := dialer.DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	s := &socket{Conn: opened, trigger: w.trigger, border: w.border}
	w.sockets.add(s)
	return s, nil
}

// word is one line that a worker sends to its parent.
type word struct {
	// At is when the worker said it. A busy parent can read the line after the fault has had its consequences.
	At time.Time `json:"at"`

	Running bool `json:"running,omitempty"`
	Reached bool `json:"reached,omitempty"` // the crash point: it happens now
	// Operations and Outcome describe one transaction of the writer.
	Operations []int       `json:"operations,omitempty"`
	Outcome    lab.Outcome `json:"outcome,omitempty"`
	// Fenced says that the relay's receipts were refused, because others own its shards.
	Fenced bool `json:"fenced,omitempty"`
	// Failure is the error with which the worker ends.
	Failure string `json:"failure,omitempty"`
	// Foreign says that the consumer has logged an error about the offsets of another database.
	Foreign bool  `json:"foreign,omitempty"`
	Crossed int64 `json:"crossed,omitempty"` // how many reads and writes began or ended
}

// Variable is the environment variable that makes a process a worker. It holds the encoded workerSpec.
const Variable = "MILLRACE_LAB_WORKER"

// role is the job of a worker.
type role string

const (
	writerRole    role = "writer"
	relayRole     role = "relay"
	consumerRole  role = "consumer"
	replayRole    role = "replay"    // of the dead letters
	purgeRole     role = "purge"     // of the inbox
	cleanRole     role = "clean"     // of the outbox
	reconcileRole role = "reconcile" // of everything
	migrateRole   role = "migrate"   // of the schema
)

// workerSpec holds the instructions for a worker.
type workerSpec struct {
	Role    role
	DSN     string
	Schema  string
	Shards  int
	Brokers []string
	Topic   string
	Group   string // the consumer
	Fault   *fault
	Count   bool  // its reads and writes
	KillAt  int64 // the read or write to die at

	OnPostgres bool // PostgreSQL is the broker

	Operations     []int // of a writer
	PerTransaction int
	RollBack       bool

	Name     string // of a relay
	Lease    time.Duration
	Batch    int
	MaxBytes int
	Unsent   bool // acknowledges events before it sends them: the wrong order
	Mixed    bool // of a batch, one part is accepted, one refused, and of one the answer is lost

	Way   way    // of a consumer; empty means onPipeline
	Fail  string // how a consumer fails poisoned events: "", failOnce or failAlways
	Calls bool   // a consumer has a handlers.Call route
}

// padded says whether some events are larger than others.
func (spec workerSpec) padded() bool { return spec.MaxBytes > 0 }

const (
	failOnce   = "once" // in each way of being delivered for the first time
	failAlways = "always"
)

// aggregates is the number of aggregates that the events belong to.
const aggregates = 24

// poisoned reports whether a failing consumer fails on this operation's event.
func poisoned(operation int) bool { return operation%aggregates == 5 && operation < 2*aggregates }

// oversized reports whether the operation's event exceeds MaxBytes. It picks the first event of every second aggregate, so that
// each relay gets some.
func oversized(operation int) bool { return operation < aggregates && operation%2 == 1 }

const (
	aggregateType = "account"
	eventType     = "account.changed"
)

func eventID(operation int) string { return fmt.Sprintf("event-%04d", operation) }

func aggregateOf(operation int) (id string, version int64) {
	return fmt.Sprintf("account-%02d", operation%aggregates), int64(operation/aggregates) + 1
}

// amountOf is what the operation adds to its aggregate's balance.
func amountOf(operation int) int64 { return int64(operation)*7 + 1 }

func payloadOf(operation int, padded bool) []byte {
	padding := ""
	if padded && oversized(operation) {
		padding = fmt.Sprintf("%04096d", 0)
	}
	return fmt.Appendf(nil, `{"operation":%d,"amount":%d,"padding":%q}`, operation, amountOf(operation), padding)
}

// committedOf returns the journal's entry for the operation's event.
func committedOf(operation int, topic string, padded bool) lab.Committed {
	id, version := aggregateOf(operation)
	return lab.Committed{
		EventID: eventID(operation), Topic: topic, EventType: eventType, Aggregate: lab.Aggregate{Type: aggregateType, ID: id},
		Version: version, PayloadHash: sha256.Sum256(payloadOf(operation, padded)), Amount: amountOf(operation),
	}
}

func messageOf(operation int, padded bool) *message.Message {
	id, version := aggregateOf(operation)
	return event.New(eventType, payloadOf(operation, padded), event.Aggregate(aggregateType, id, version), event.WithID(eventID(operation)))
}

// numbers returns the integers from first to end-1.
func numbers(first, end int) []int {
	var n []int
	for i := first; i < end; i++ {
		n = append(n, i)
	}
	return n
}
