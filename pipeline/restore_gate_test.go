//go:build gate

package pipeline_test

import (
	"context"
	"database/sql"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/pipeline"
	"github.com/millrace-go/millrace/retention"
)

const (
	restoredLine = "The database was restored"
	foreignLine  = "The committed offset is another database's"
)

// books is a consumer that writes the number of each event to the table effect.
type books struct {
	t               *testing.T
	client          *kgo.Client
	consumer, topic string
	partitions      int
	sent            int
	config          kafka.SubscriberConfig
	log             *watermill.CaptureLoggerAdapter
	duplicates      atomic.Int64
}

func newBooks(t *testing.T, partitions int) (*books, *sql.DB, string) {
	t.Helper()
	t.Parallel()
	client := testkit.Client(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, "create table effect (n int); grant insert on effect to public")
	return &books{
		t: t, client: client, consumer: testkit.Group(t), topic: testkit.Topic(t, partitions), partitions: partitions,
		config: kafka.SubscriberConfig{CommitInterval: 100 * time.Millisecond}, log: watermill.NewCaptureLogger(),
	}, db, dsn
}

func (b *books) send(n int) {
	b.t.Helper()
	var records []*kgo.Record
	for ; n > 0; n-- {
		records = append(records, &kgo.Record{Topic: b.topic, Partition: int32(b.sent % b.partitions), Value: []byte(strconv.Itoa(b.sent))})
		b.sent++
	}
	require.NoError(b.t, b.client.ProduceSync(b.t.Context(), records...).FirstErr())
}

// start runs the consumer with a consumer's privileges.
func (b *books) start(dsn string) (p *pipeline.Pipeline, stop func()) {
	b.t.Helper()
	return b.startOn(testkit.Open(b.t, "postgres", testkit.As(b.t, dsn, migrations.Consumer, migrations.Writer)))
}

func (b *books) startOn(db *sql.DB) (p *pipeline.Pipeline, stop func()) {
	t := b.t
	t.Helper()
	db.SetMaxOpenConns(5)
	db.SetMaxIdleConns(5)
	p, err := pipeline.New(db, pipeline.Config{
		Brokers: testkit.Kafka(t), ConsumeOnly: true, Subscriber: b.config, Batch: 20,
		OnDuplicate: func(string, *message.Message) { b.duplicates.Add(1) },
	}, b.log)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, p.Close()) })
	require.NoError(t, p.Handle(b.consumer, b.topic, handlers.JSON(func(ctx context.Context, tx *sql.Tx, n int) error {
		_, err := tx.ExecContext(ctx, "insert into effect values ($1)", n)
		return err
	})))
	ended := started(t.Context(), t, p)
	return p, func() {
		require.NoError(t, p.Close())
		require.NoError(t, <-ended)
		require.NoError(t, db.Close())
	}
}

// work runs the consumer until it has committed n more events.
func (b *books) work(dsn string, n int) {
	b.t.Helper()
	p, stop := b.start(dsn)
	b.await(func() bool { return len(b.stats(p)) == b.partitions })
	b.send(n)
	b.awaitCommitted()
	stop()
}

func (b *books) await(condition func() bool) {
	b.t.Helper()
	testkit.Eventually(b.t, condition, patience, 20*time.Millisecond)
}

func (b *books) stats(p *pipeline.Pipeline) []kafka.PartitionStats {
	stats, _ := p.ConsumerStats()[b.consumer](b.t.Context()) // the callers ask again
	return stats
}

func (b *books) commits() kadm.OffsetResponses {
	commits, _ := kadm.NewClient(b.client).FetchOffsets(b.t.Context(), b.consumer) // the callers ask again, or fail
	return commits
}

func (b *books) awaitCommitted() {
	b.t.Helper()
	b.await(func() bool {
		sum := 0
		b.commits().Each(func(o kadm.OffsetResponse) { sum += int(o.At) })
		return sum == b.sent
	})
}

// commit sets the offset of partition 0, as an operator's tool does.
func (b *books) commit(at int64, metadata string) {
	b.t.Helper()
	var moved kadm.Offsets
	moved.Add(kadm.Offset{Topic: b.topic, At: at, LeaderEpoch: -1, Metadata: metadata})
	b.await(func() bool { return kadm.NewClient(b.client).CommitAllOffsets(b.t.Context(), b.consumer, moved) == nil })
}

// backUp copies the database. It ends the sessions on the original.
func (b *books) backUp(dsn string) (*sql.DB, string) {
	b.t.Helper()
	server := testkit.DB(b.t)
	empty, copied := testkit.Database(b.t)
	require.NoError(b.t, empty.Close())
	from, to := databaseName(b.t, dsn), databaseName(b.t, copied)
	testkit.Exec(b.t, server, fmt.Sprintf("drop database %q with (force)", to))
	testkit.Exec(b.t, server, fmt.Sprintf("alter database %q allow_connections false", from))
	defer testkit.Exec(b.t, server, fmt.Sprintf("alter database %q allow_connections true", from))
	testkit.Exec(b.t, server, "select pg_terminate_backend(pid) from pg_stat_activity where datname = $1", from)
	testkit.Exec(b.t, server, fmt.Sprintf("create database %q template %q", to, from))
	return testkit.Open(b.t, "postgres", copied), copied
}

func databaseName(t *testing.T, dsn string) string {
	t.Helper()
	address, err := url.Parse(dsn)
	require.NoError(t, err)
	return address.Path[1:]
}

// effects returns the numbers that took effect as ranges, and how many effects there are.
func (b *books) effects(db *sql.DB) (text string) {
	const query = "select concat(range_agg(int4range(n, n + 1)), ' ', count(*)) from effect"
	if err := db.QueryRowContext(b.t.Context(), query).Scan(&text); err != nil { // a backup has ended the session
		return testkit.Scan[string](b.t, db, query)
	}
	return text
}

func (b *books) awaitEffects(db *sql.DB, want string) {
	b.t.Helper()
	testkit.EventuallyEqual(testkit.Promise(b.t), want, func() string { return b.effects(db) }, patience, 20*time.Millisecond)
}

func (b *books) skips(db *sql.DB) string {
	return testkit.Scan[string](b.t, db,
		"select coalesce(string_agg(concat_ws(' ', reason, from_offset, to_offset), ', ' order by from_offset), '') from millrace.inbox_skip")
}

func (b *books) errors() (text string) {
	for _, line := range b.log.Captured()[watermill.ErrorLogLevel] {
		text += fmt.Sprintln(line.Msg, line.Err)
	}
	return text
}

func TestRestoredDatabaseGetsItsLostEffectsOnce(t *testing.T) {
	b, _, dsn := newBooks(t, 2)
	b.work(dsn, 100)
	restored, restoredDSN := b.backUp(dsn)
	b.work(dsn, 1000)
	require.Empty(t, b.errors())

	p, _ := b.start(restoredDSN)
	b.send(20)
	b.awaitEffects(restored, "{[0,1120)} 1120")
	require.Contains(t, b.errors(), restoredLine)
	require.Contains(t, b.errors(), "calls to other systems repeat")
	b.await(func() bool {
		stats := b.stats(p)
		return len(stats) == 2 && stats[0].Reread == 500 && stats[1].Start == 50
	})
	require.Zero(t, b.duplicates.Load())
	require.Empty(t, b.skips(restored))
}

// downToUnsignedOffsets undoes migrations until the database has no id to sign commits with.
func downToUnsignedOffsets(t *testing.T, db *sql.DB) {
	t.Helper()
	for testkit.Scan[bool](t, db, "select to_regclass('millrace.inbox_identity') is not null") {
		require.NoError(t, migrations.Down(t.Context(), db, migrations.Config{}))
	}
}

func TestBackupFromBeforeTheFirstStartIsReadFromWhereTheConsumerBegan(t *testing.T) {
	b, _, dsn := newBooks(t, 1)
	b.config.Start = kafka.StartNewest
	b.send(5)
	restored, restoredDSN := b.backUp(dsn)
	downToUnsignedOffsets(t, restored)
	b.work(dsn, 10)
	var began int
	_, err := fmt.Sscanf(b.commits()[b.topic][0].Metadata, "began with partitions: %d", &began)
	require.NoError(t, err, "older programs read this")

	_, _ = b.startOn(testkit.Open(t, "postgres", restoredDSN))
	b.await(func() bool { return strings.Contains(b.errors(), "millrace migrate up") })
	require.NoError(t, migrations.Up(t.Context(), restored, migrations.Config{}))
	b.awaitEffects(restored, "{[5,15)} 10")
	require.Equal(t, "earlier 0 5", b.skips(restored))
}

func TestRunningConsumerNoticesThatItsDatabaseWentBack(t *testing.T) {
	const lose = "delete from effect where n >= 10; delete from millrace.inbox where kafka_offset >= 10;"
	t.Run("while idle", func(t *testing.T) {
		b, db, dsn := newBooks(t, 1)
		b.start(dsn)
		b.send(30)
		b.awaitCommitted()
		testkit.Exec(t, db, lose+"update millrace.inbox_offset set next_offset = 10")
		b.awaitEffects(db, "{[0,30)} 30")
		require.Contains(t, b.errors(), restoredLine)
	})
	t.Run("to a copy", func(t *testing.T) {
		b, _, dsn := newBooks(t, 2)
		b.start(dsn)
		b.send(10)
		b.awaitCommitted()
		restored, restoredDSN := b.backUp(dsn)
		require.NoError(t, restored.Close())
		b.send(20)
		b.awaitCommitted()
		server, name, copied := testkit.DB(t), databaseName(t, dsn), databaseName(t, restoredDSN)
		testkit.Exec(t, server, fmt.Sprintf("drop database %q with (force)", name))
		b.send(10)
		testkit.Exec(t, server, fmt.Sprintf("create database %q template %q", name, copied))
		b.awaitEffects(testkit.Open(t, "postgres", dsn), "{[0,40)} 40")
		require.Contains(t, b.errors(), restoredLine)
	})
	t.Run("to its last save", func(t *testing.T) {
		b, db, dsn := newBooks(t, 1)
		b.start(dsn)
		b.send(10)
		b.awaitCommitted()
		// No save succeeds until the failover, which gives the database another anchor.
		testkit.Exec(t, db, "alter table millrace.inbox_offset add constraint stuck check (next_offset <= 10) not valid")
		b.send(20)
		b.awaitCommitted()
		testkit.Exec(t, db, lose+"update millrace.incarnation set id = default; alter table millrace.inbox_offset drop constraint stuck")
		b.send(5)
		b.awaitEffects(db, "{[0,35)} 35")
		b.await(func() bool { return testkit.Scan[int](t, db, "select next_offset from millrace.inbox_offset") == 35 })
	})
}

// onlyTheReset matches a log whose one error says that handled records are read again.
const onlyTheReset = `^The group was moved back or deleted.*\n$`

func TestResetSkipsOrRepeatsAndIsRecorded(t *testing.T) {
	b, db, dsn := newBooks(t, 1)
	b.work(dsn, 10)
	restored, restoredDSN := b.backUp(dsn)
	b.send(10)
	b.commit(20, b.commits()[b.topic][0].Metadata) // some tools keep the metadata
	b.work(dsn, 5)
	b.awaitEffects(db, "{[0,10),[20,25)} 15")
	require.Equal(t, "reset 10 20", b.skips(db))

	b.commit(15, "")
	b.work(dsn, 1)
	b.awaitEffects(db, "{[0,10),[15,26)} 21")
	require.Regexp(t, onlyTheReset, b.errors())

	b.start(restoredDSN)
	b.awaitEffects(restored, "{[0,26)} 26")
}

func TestRestoreReadsNothingAgainWhoseInboxRowWasPurged(t *testing.T) {
	b, db, dsn := newBooks(t, 1)
	b.work(dsn, 10)
	b.purge(db, 6)
	testkit.Exec(t, db, `delete from effect where n >= 8; delete from millrace.inbox where kafka_offset >= 8;
		update millrace.inbox_offset set next_offset = 2`)

	b.work(dsn, 1)
	b.awaitEffects(db, "{[0,11)} 11")
	require.Contains(t, b.errors(), "are not read again")
}

// purge deletes the inbox rows below an offset.
func (b *books) purge(db *sql.DB, below int) {
	b.t.Helper()
	cleaner, err := retention.NewCleaner(db, retention.Config{}, nil)
	require.NoError(b.t, err)
	testkit.Exec(b.t, db, "update millrace.inbox set updated_at = updated_at - interval '1 hour' where kafka_offset < $1", below)
	purged, err := cleaner.PurgeInbox(b.t.Context(), retention.PurgeConfig{OlderThan: time.Minute, Override: true}, inbox.By{Actor: "ann", Reason: "room"})
	require.NoError(b.t, err)
	require.EqualValues(b.t, below, purged.Rows)
}

func TestALostGroupSparesPurgedRecordsAndAResetDoesNot(t *testing.T) {
	b, db, dsn := newBooks(t, 1)
	b.work(dsn, 10)
	b.purge(db, 6)
	b.await(func() bool {
		_, err := kadm.NewClient(b.client).DeleteGroup(t.Context(), b.consumer)
		return err == nil
	})
	b.work(dsn, 1)
	b.awaitEffects(db, "{[0,11)} 11")
	require.EqualValues(t, 4, b.duplicates.Load())
	require.Regexp(t, onlyTheReset, b.errors())

	b.commit(4, "")
	b.work(dsn, 1)
	b.awaitEffects(db, "{[0,12)} 14")
	require.Contains(t, b.errors(), "can take effect twice")
}

func TestMovingPartitionsAndALateSaveRaiseNoAlarm(t *testing.T) {
	b, db, dsn := newBooks(t, 2)
	_, stopFirst := b.start(dsn)
	b.send(20)
	b.awaitCommitted()
	second, stopSecond := b.start(dsn)
	b.await(func() bool { return len(b.stats(second)) == 1 })
	b.send(20)
	b.awaitCommitted()
	stopFirst()
	b.await(func() bool { return len(b.stats(second)) == 2 })
	require.Zero(t, b.duplicates.Load())

	testkit.Exec(t, db, "alter table millrace.inbox_offset add constraint stuck check (next_offset <= 20) not valid")
	b.send(4)
	b.awaitCommitted()
	stopSecond()
	testkit.Exec(t, db, "alter table millrace.inbox_offset drop constraint stuck")
	b.work(dsn, 2)
	b.awaitEffects(db, "{[0,46)} 46")
	require.EqualValues(t, 4, b.duplicates.Load())
	require.NotContains(t, b.errors(), restoredLine)
	require.Empty(t, b.skips(db))
}

func TestAnotherDatabasesOffsetIsLoggedOrRefused(t *testing.T) {
	b, db, dsn := newBooks(t, 1)
	other, _ := testkit.Database(t)
	require.NoError(t, migrations.Up(t.Context(), other, migrations.Config{}))
	b.work(dsn, 10)
	store, err := inbox.NewStore(other, inbox.Config{})
	require.NoError(t, err)
	bare := b.config // a subscriber outside a pipeline only logs
	bare.Connection.Brokers, bare.ConsumerGroup, bare.OffsetStore = testkit.Kafka(t), b.consumer, store
	subscriber, err := kafka.NewSubscriber(bare, b.log)
	require.NoError(t, err)
	messages, err := subscriber.Subscribe(t.Context(), b.topic)
	require.NoError(t, err)
	b.send(5)
	var received []string
	for range 5 {
		msg := testkit.Receive(t, messages)
		received = append(received, string(msg.Payload))
		msg.Ack()
	}
	require.ElementsMatch(t, []string{"10", "11", "12", "13", "14"}, received) // records without a key have no order here
	b.awaitCommitted()
	require.NoError(t, subscriber.Close())
	require.Contains(t, b.errors(), foreignLine)
	require.Empty(t, b.skips(other), "nothing explains the first ten")

	b.send(5)
	p, _ := b.start(dsn)
	b.await(func() bool { stats := b.stats(p); return len(stats) == 1 && stats[0].Foreign && stats[0].Lag == 5 })
	require.Contains(t, b.errors(), "the topic is not read")
	b.awaitEffects(db, "{[0,10)} 10")
	b.commit(10, "") // Kafka allows it, because the consumer has not joined
	b.awaitEffects(db, "{[0,20)} 20")

	// The running consumer's address now leads to another database.
	testkit.Exec(t, db, "update millrace.schema_version set tstamp = now(); update millrace.incarnation set id = default")
	b.await(func() bool { stats := b.stats(p); return len(stats) == 1 && stats[0].Foreign })
}

func TestRunningConsumerSignsItsCommitsOnceTheMigrationHasRun(t *testing.T) {
	b, db, dsn := newBooks(t, 1)
	b.work(dsn, 10)
	b.commit(10, "")
	downToUnsignedOffsets(t, db)
	p, _ := b.startOn(testkit.Open(t, "postgres", dsn))
	b.await(func() bool { return len(b.stats(p)) == 1 })
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{}))
	b.await(func() bool {
		return testkit.Scan[bool](t, db, "select began_at is not null from millrace.inbox_offset")
	})
	b.send(5)
	b.awaitEffects(db, "{[0,15)} 15")
	b.await(func() bool { return strings.Contains(b.commits()[b.topic][0].Metadata, "at 15 stored 15") })
}

// countingStore is a user's store that embeds the inbox's.
type countingStore struct {
	*inbox.Store

	saves atomic.Int64
}

func (s *countingStore) SaveOffsets(ctx context.Context, group, topic, topicID string, offsets map[int32]int64) error {
	s.saves.Add(1)
	return s.Store.SaveOffsets(ctx, group, topic, topicID, offsets)
}

func TestAUsersOffsetStoreStillGetsItsCalls(t *testing.T) {
	b, db, dsn := newBooks(t, 1)
	store, err := inbox.NewStore(db, inbox.Config{})
	require.NoError(t, err)
	counting := &countingStore{Store: store}
	b.config.OffsetStore = counting
	b.work(dsn, 3)
	require.Positive(t, counting.saves.Load())
	require.Equal(t, 3, testkit.Scan[int](t, db, "select next_offset from millrace.inbox_offset"))
}

func TestARefusalNamesTheResetForADatabaseThatWasCreatedAgain(t *testing.T) {
	b, _, dsn := newBooks(t, 2)
	b.work(dsn, 10)
	b.send(4)
	again, againDSN := testkit.Database(t)
	require.NoError(t, migrations.Up(t.Context(), again, migrations.Config{}))
	testkit.Exec(t, again, "create table effect (n int); grant insert on effect to public")
	b.start(againDSN)
	b.await(func() bool { return strings.Contains(b.errors(), "the topic is not read") })
	refusal := b.log.Captured()[watermill.ErrorLogLevel][0].Err
	require.ErrorContains(t, refusal, "dropped and created again")
	require.ErrorContains(t, refusal, "kafka-consumer-groups.sh --bootstrap-server "+testkit.Kafka(t)[0]+" --group "+b.consumer+
		" --topic "+b.topic+":0,1 --reset-offsets --to-current --execute")

	var current kadm.Offsets // as that command commits them: without metadata
	b.commits().Each(func(o kadm.OffsetResponse) { current.AddOffset(o.Topic, o.Partition, o.At, -1) })
	require.NoError(t, kadm.NewClient(b.client).CommitAllOffsets(t.Context(), b.consumer, current))
	b.awaitEffects(again, "{[10,14)} 4")
}
