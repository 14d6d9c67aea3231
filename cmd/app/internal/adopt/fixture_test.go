package adopt_test

import (
	"bytes"
	"database/sql"
	"encoding/json"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	sql3 "github.com/ThreeDotsLabs/watermill-sql/v3/pkg/sql"
	sql4 "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/components/forwarder"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/millrace-go/millrace/cmd/app/internal/cli"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

const (
	sqlTopic = "Shop.events" // its table needs quotes
	table    = `"watermill_Shop.events"`
	patience = 90 * time.Second
	tick     = 20 * time.Millisecond

	// asCommand makes the test binary run the command, so that a test can kill it.
	asCommand = "ADOPT_TEST_COMMAND"
)

// The tables of watermill-sql.
const (
	offsetV3    = "v3 offsets"
	offsetV4    = "v4 offsets"
	queue       = "v4 queue"
	queueDelete = "v4 queue with bytea and DeleteOnAck"
)

func TestMain(m *testing.M) {
	if os.Getenv(asCommand) != "" {
		os.Exit(cli.Main(os.Args[1:], os.Stdin, os.Stdout, os.Stderr))
	}
	os.Exit(m.Run())
}

// shop is a system on Watermill's own components. The key of its records is the metadata "account".
type shop struct {
	t                    *testing.T
	db                   *sql.DB
	dsn, kind            string
	topic, group, config string
	brokers              []string
	admin                *kadm.Client
	kafka                *wkafka.Publisher
}

func newShop(t *testing.T, kind string) *shop {
	t.Helper()
	db, dsn := testkit.MigratedDatabase(t)
	return newShopOn(t, kind, db, dsn)
}

func newShopOn(t *testing.T, kind string, db *sql.DB, dsn string) *shop {
	t.Helper()
	s := &shop{t: t, db: db, dsn: dsn, kind: kind, topic: testkit.Topic(t, 3), group: testkit.Group(t), brokers: testkit.Kafka(t), config: t.TempDir() + "/c.yaml"}
	s.partitioner("sarama")
	s.admin, s.kafka = kadm.NewClient(testkit.ClientOn(t, s.brokers)), s.kafkaPublisher()
	require.NoError(t, s.subscriber().(message.SubscribeInitializer).SubscribeInitialize(sqlTopic))
	return s
}

func (s *shop) partitioner(name string) {
	require.NoError(s.t, os.WriteFile(s.config, []byte("kafka:\n  partitioner: "+name+"\n"), 0o600))
}

func (s *shop) kafkaPublisher() *wkafka.Publisher {
	publisher, err := wkafka.NewPublisher(wkafka.PublisherConfig{
		Brokers:   s.brokers,
		Marshaler: wkafka.NewWithPartitioningMarshaler(func(_ string, msg *message.Message) (string, error) { return msg.Metadata["account"], nil }),
	}, nil)
	require.NoError(s.t, err)
	s.t.Cleanup(func() { publisher.Close() })
	return publisher
}

func (s *shop) adapters() (sql4.SchemaAdapter, sql4.OffsetsAdapter) {
	switch s.kind {
	case queue:
		return sql4.PostgreSQLQueueSchema{}, sql4.PostgreSQLQueueOffsetsAdapter{}
	case queueDelete:
		return sql4.PostgreSQLQueueSchema{GeneratePayloadType: func(string) string { return "bytea" }}, sql4.PostgreSQLQueueOffsetsAdapter{DeleteOnAck: true}
	}
	return sql4.DefaultPostgreSQLSchema{}, sql4.DefaultPostgreSQLOffsetsAdapter{}
}

func (s *shop) subscriber() (subscriber message.Subscriber) {
	var err error
	if s.kind == offsetV3 {
		subscriber, err = sql3.NewSubscriber(s.db, sql3.SubscriberConfig{
			SchemaAdapter: sql3.DefaultPostgreSQLSchema{}, OffsetsAdapter: sql3.DefaultPostgreSQLOffsetsAdapter{}, PollInterval: 5 * tick,
		}, nil)
	} else {
		schema, offsets := s.adapters()
		subscriber, err = sql4.NewSubscriber(sql4.BeginnerFromStdSQL(s.db), sql4.SubscriberConfig{
			SchemaAdapter: schema, OffsetsAdapter: offsets, PollInterval: 5 * tick,
		}, nil)
	}
	require.NoError(s.t, err)
	return subscriber
}

// publish writes messages as the old code does.
func (s *shop) publish(tx *sql.Tx, messages ...*message.Message) (err error) {
	var publisher message.Publisher
	if s.kind == offsetV3 {
		publisher, err = sql3.NewPublisher(tx, sql3.PublisherConfig{SchemaAdapter: sql3.DefaultPostgreSQLSchema{}}, nil)
	} else {
		schema, _ := s.adapters()
		publisher, err = sql4.NewPublisher(sql4.TxFromStdSQL(tx), sql4.PublisherConfig{SchemaAdapter: schema}, nil)
	}
	if err != nil {
		return err
	}
	return forwarder.NewPublisher(publisher, forwarder.PublisherConfig{ForwarderTopic: sqlTopic}).Publish(s.topic, messages...)
}

func (s *shop) begin() *sql.Tx {
	tx, err := s.db.BeginTx(s.t.Context(), nil)
	require.NoError(s.t, err)
	return tx
}

func (s *shop) write(messages ...*message.Message) {
	s.t.Helper()
	tx := s.begin()
	require.NoError(s.t, s.publish(tx, messages...))
	require.NoError(s.t, tx.Commit())
}

// entry returns a message of the account "ann", with further metadata in pairs.
func entry(id string, metadata ...string) *message.Message {
	msg := message.NewMessage(id, []byte("payload of "+id))
	msg.Metadata["account"] = "ann"
	for i := 0; i < len(metadata); i += 2 {
		msg.Metadata[metadata[i]] = metadata[i+1]
	}
	return msg
}

func (s *shop) arguments(args ...string) []string {
	args = append(args, "--json", "--config", s.config, "--database-url", s.dsn)
	if args[0] == "outbox" || args[0] == "dlq" || args[0] == "retention" && args[1] != "run" || args[1] == "explain" {
		return args
	}
	return append(args, "--kafka-brokers", strings.Join(s.brokers, ","))
}

type result struct {
	Pending, Importable, Changed int
	DeadLetters                  int `json:"dead_letters"`
	LockedMS                     int `json:"locked_ms"`
	Confirm                      string
	Notes, Problems              []string
	Skipped                      []struct{ Table, Reason string }

	code int
	text string
}

func (s *shop) try(args ...string) (r result) {
	var stdout, stderr bytes.Buffer
	r.code = cli.Main(s.arguments(args...), strings.NewReader(""), &stdout, &stderr)
	r.text = stdout.String() + stderr.String()
	if args[0] == "adopt" && stdout.Len() > 0 {
		assert.NoError(s.t, json.Unmarshal(stdout.Bytes(), &r))
	}
	return r
}

func (s *shop) run(code int, args ...string) result {
	s.t.Helper()
	r := s.try(args...)
	require.Equal(s.t, code, r.code, "%v: %s", args, r.text)
	return r
}

// confirmed returns the arguments with the --confirm of their dry run, which must have found so many pending rows.
func (s *shop) confirmed(pending string, args ...string) []string {
	s.t.Helper()
	value := s.run(0, append(slices.Clone(args), "--dry-run")...).Confirm
	count, _, _ := strings.Cut(value, ":")
	require.Equal(s.t, pending, count)
	return append(slices.Clone(args), "--confirm", value)
}

func (s *shop) importing(more ...string) []string {
	return append([]string{"adopt", "import", "--table", "watermill_" + sqlTopic, "--topic", s.topic, "--key", "account", "--yes"}, more...)
}

func rollingBack() []string { return []string{"adopt", "rollback", "--table", table, "--yes"} }

func (s *shop) ofConsumer(step string, more ...string) []string {
	return append([]string{"adopt", step, "--consumer", s.group, "--topic", s.topic}, more...)
}

func (s *shop) exec(statement string, args ...any) {
	s.t.Helper()
	testkit.Exec(s.t, s.db, statement, args...)
}

func (s *shop) value(query string) string {
	s.t.Helper()
	var value sql.NullString
	assert.NoError(s.t, s.db.QueryRow("select "+query).Scan(&value))
	return value.String
}

func (s *shop) await(condition string) {
	s.t.Helper()
	require.Eventually(s.t, func() bool { return s.value(condition) == "true" }, patience, tick, condition)
}

func (s *shop) awaitLockWait() {
	s.t.Helper()
	s.await("exists (select from pg_stat_activity where datname = current_database() and wait_event = 'relation')")
}

func (s *shop) outbox() string {
	return s.value("string_agg(event_id, ' ' order by position) from millrace.outbox")
}
