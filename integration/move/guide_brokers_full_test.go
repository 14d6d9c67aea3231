//go:build full

package move_test

// This file has the two brokers from which guide_full_test.go moves, with the commands of each.

import (
	"database/sql"
	"slices"
	"strings"
	"testing"

	"github.com/IBM/sarama"
	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	wsql "github.com/ThreeDotsLabs/watermill-sql/v3/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

// oldBroker is Watermill's side of the move.
type oldBroker interface {
	publishers(*sql.DB) (message.Publisher, func(*sql.Tx) (message.Publisher, error))
	subscriber(db *sql.DB, group string) message.Subscriber
	hasMembers(n int) bool // in each group, if the broker knows members
	hasNoLag() bool
	poisoned() (payloads []string)
	adopt()
	rollBack()
}

// shopGroups has the handler of each group.
var shopGroups = map[string]string{"billing": "bill", "mailing": "mail"}

type watermillKafka struct {
	*site
	admin *kadm.Client
}

// fromKafka has a broker of its own, because the guide's code has fixed names.
func fromKafka(t *testing.T) *site {
	t.Helper()
	brokers := testkit.StartKafka(t).Brokers()
	for _, topic := range []string{"orders", "orders.dlq", "poison"} {
		testkit.MakeTopic(t, brokers, topic, 1)
	}
	s := newSite(t, testkit.DSN(t), pipeline.Config{Brokers: brokers}, "MILLRACE_KAFKA_BROKERS="+strings.Join(brokers, ","))
	s.old = watermillKafka{s, kadm.NewClient(testkit.ClientOn(t, brokers))}
	return s
}

func (k watermillKafka) publishers(*sql.DB) (message.Publisher, func(*sql.Tx) (message.Publisher, error)) {
	p, err := wkafka.NewPublisher(wkafka.PublisherConfig{Brokers: k.config.Brokers, Marshaler: wkafka.NewWithPartitioningMarshaler(orderKey)}, nil)
	require.NoError(k.t, err)
	k.t.Cleanup(func() { require.NoError(k.t, p.Close()) })
	return p, func(*sql.Tx) (message.Publisher, error) { return p, nil }
}

func (k watermillKafka) subscriber(_ *sql.DB, group string) message.Subscriber {
	config := wkafka.DefaultSaramaSubscriberConfig()
	config.Consumer.Offsets.Initial, config.Consumer.Group.Heartbeat.Interval = sarama.OffsetOldest, 3*tick
	subscriber, err := wkafka.NewSubscriber(wkafka.SubscriberConfig{
		Brokers: k.config.Brokers, Unmarshaler: wkafka.DefaultMarshaler{}, ConsumerGroup: group, OverwriteSaramaConfig: config,
	}, nil)
	require.NoError(k.t, err)
	return subscriber
}

func (k watermillKafka) hasMembers(n int) bool {
	groups, err := k.admin.DescribeGroups(k.t.Context(), "billing", "mailing")
	return err == nil && !slices.ContainsFunc(groups.Sorted(), func(g kadm.DescribedGroup) bool {
		return len(g.Members) != n || n > 0 && g.State != "Stable"
	})
}

func (k watermillKafka) hasNoLag() bool {
	lags, err := k.admin.Lag(k.t.Context(), "billing", "mailing")
	return err == nil && lags.Ok() && !slices.ContainsFunc(lags.Sorted(), func(g kadm.DescribedGroupLag) bool {
		return len(g.Lag) == 0 || g.Lag.Total() > 0
	})
}

func (k watermillKafka) poisoned() (payloads []string) {
	for _, record := range testkit.ReadTopicOn(k.t, k.config.Brokers, "poison") {
		payloads = append(payloads, string(record.Value))
	}
	return payloads
}

func (k watermillKafka) adopt() {
	for group, handler := range shopGroups {
		flags := " --consumer " + group + " --handler " + handler + " --topic orders --poison-topic poison"
		k.millrace("adopt import --yes" + flags)
		k.millrace("adopt verify" + flags)
	}
}

func (k watermillKafka) rollBack() {
	for group := range shopGroups {
		k.millrace("adopt rollback --topic orders --yes --consumer " + group)
	}
}

type watermillSQL struct{ *site }

// fromSQL has a server of its own, for the reason that watermillStack gives.
func fromSQL(t *testing.T) *site {
	t.Helper()
	s := newSite(t, testkit.StartPostgres(t).DSN(), pipeline.Config{Broker: pipeline.Postgres}, "MILLRACE_BROKER=postgres")
	s.old = watermillSQL{s}
	for _, topic := range []string{"orders", "poison"} {
		require.NoError(t, s.old.subscriber(s.db, "").(message.SubscribeInitializer).SubscribeInitialize(topic))
	}
	return s
}

func (q watermillSQL) publishers(db *sql.DB) (message.Publisher, func(*sql.Tx) (message.Publisher, error)) {
	config := wsql.PublisherConfig{SchemaAdapter: wsql.DefaultPostgreSQLSchema{}}
	p, err := wsql.NewPublisher(db, config, nil)
	require.NoError(q.t, err)
	return p, func(tx *sql.Tx) (message.Publisher, error) { return wsql.NewPublisher(tx, config, nil) }
}

func (q watermillSQL) subscriber(db *sql.DB, group string) message.Subscriber {
	subscriber, err := wsql.NewSubscriber(db, wsql.SubscriberConfig{
		ConsumerGroup: group, SchemaAdapter: wsql.DefaultPostgreSQLSchema{}, OffsetsAdapter: wsql.DefaultPostgreSQLOffsetsAdapter{}, PollInterval: tick,
	}, nil)
	require.NoError(q.t, err)
	return subscriber
}

func (watermillSQL) hasMembers(int) bool { return true }

func (q watermillSQL) hasNoLag() bool {
	return testkit.Scan[bool](q.t, q.db, `select not exists (select from watermill_orders, watermill_offsets_orders
		where (transaction_id, "offset") > (last_processed_transaction_id, offset_acked))`)
}

func (q watermillSQL) poisoned() []string {
	query := "select payload::text from watermill_poison"
	if testkit.Scan[bool](q.t, q.db, "select to_regclass('millrace.outbox') is not null") {
		query += " union all select convert_from(payload, 'UTF8') from millrace.outbox where topic = 'poison'"
	}
	return testkit.Column[string](q.t, q.db, query)
}

func (q watermillSQL) adopt() {
	q.millrace("adopt import --table watermill_orders --plain-topic orders --key order_id --yes")
}

func (q watermillSQL) rollBack() { q.millrace("adopt rollback --table watermill_orders --yes") }
