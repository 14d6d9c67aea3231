package health_test

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/admin/health"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
)

// cluster is an embedded cluster of the test's own, and a patient of nothing but that.
func cluster(t *testing.T, options ...kfake.Opt) (*kfake.Cluster, *patient) {
	t.Helper()
	c, err := kfake.NewCluster(options...)
	require.NoError(t, err)
	t.Cleanup(c.Close)
	client := testkit.ClientOn(t, c.ListenAddrs(), kgo.RetryTimeout(time.Second))
	return c, &patient{t: t, services: health.Services{Kafka: client, DatabaseError: errors.New("PostgreSQL is unreachable")}}
}

func TestReplicationIsJudgedByWhatOneLostBrokerDoes(t *testing.T) {
	t.Parallel()
	_, p := cluster(t, kfake.NumBrokers(3))
	admin := kadm.NewClient(p.services.Kafka)
	for _, c := range []struct {
		replicas             int16
		least                string
		replication, minimum health.Status
	}{
		{1, "1", health.Warning, health.OK},
		{2, "1", health.OK, health.Warning},
		{2, "2", health.OK, health.Warning},
		{3, "1", health.OK, health.Warning},
		{3, "2", health.OK, health.OK},
		{3, "3", health.OK, health.Warning},
	} {
		topic := "r" + strconv.Itoa(int(c.replicas)) + "m" + c.least
		_, err := admin.CreateTopic(t.Context(), 1, c.replicas, map[string]*string{"min.insync.replicas": &c.least}, topic)
		require.NoError(t, err)
		p.config.Topics = []string{topic}
		checks := p.examine()
		require.Equal(t, c.replication, checks["topic.replication:"+topic].Status, topic)
		require.Equal(t, c.minimum, checks["topic.min_insync_replicas:"+topic].Status, topic)
	}
}

func TestTheRelaysLimitIsComparedWithTheTopics(t *testing.T) {
	t.Parallel()
	_, p := cluster(t, kfake.SeedTopics(1, "orders"))
	p.config.Topics = []string{"orders"}
	const name = "topic.max_message_bytes:orders"
	require.Equal(t, health.OK, p.examine()[name].Status)
	p.config.Publisher.MaxMessageBytes = 1000
	checks := p.examine()
	require.Equal(t, health.OK, checks[name].Status)
	require.Contains(t, checks[name].Detail, "sends 1000 at most")
	p.config.Publisher.MaxMessageBytes = 2_000_000
	checks = p.examine()
	require.Equal(t, health.Failed, checks[name].Status)
	require.Contains(t, checks[name].Detail, "MILLRACE_KAFKA_MAX_MESSAGE_BYTES to 1048588")
}

// The embedded broker does not know the setting.
func TestATopicThatKafkaCannotCreateGetsOtherAdvice(t *testing.T) {
	t.Parallel()
	_, p := cluster(t, kfake.SeedTopics(1, "orders_dlq"))
	p.config.Topics = []string{"orders.dlq", "orders_dlq", "payments.dlq"}
	checks := p.examine()
	require.Regexp(t, "cannot create it beside orders_dlq.*DeadLetterTopic", checks["topic.exists:orders.dlq"].Detail)
	require.Equal(t, health.OK, checks["topic.exists:orders_dlq"].Status)
	require.Contains(t, checks["topic.exists:payments.dlq"].Detail, "so its events wait: create it")
}

func TestTopicsThatMakeThemselvesAreWarnedOf(t *testing.T) {
	t.Parallel()
	const name = "broker.auto_create_topics"
	c, p := cluster(t, kfake.NumBrokers(1))
	require.Equal(t, health.Skipped, p.examine()[name].Status)
	for _, told := range []struct {
		broker string
		relay  bool
		status health.Status
	}{{"false", false, health.OK}, {"false", true, health.Warning}, {"true", false, health.Warning}, {"true", true, health.Warning}} {
		c.ControlKey(int16(kmsg.DescribeConfigs), func(request kmsg.Request) (kmsg.Response, error, bool) {
			response := request.ResponseKind().(*kmsg.DescribeConfigsResponse)
			resource := kmsg.NewDescribeConfigsResponseResource()
			resource.ResourceType, resource.ResourceName = kmsg.ConfigResourceTypeBroker, "0"
			setting := kmsg.NewDescribeConfigsResponseResourceConfig()
			setting.Name, setting.Value = "auto.create.topics.enable", &told.broker
			resource.Configs = append(resource.Configs, setting)
			response.Resources = append(response.Resources, resource)
			return response, nil, true
		})
		p.config.Publisher.AllowAutoTopicCreation = told.relay
		require.Equal(t, told.status, p.examine()[name].Status, "%+v", told)
	}
}

func TestAUserWithoutPrivilegesIsToldWhichOnes(t *testing.T) {
	t.Parallel()
	c, p := cluster(t, kfake.SeedTopics(1, "orders"))
	p.config.Topics = []string{"orders"}
	c.ControlKey(int16(kmsg.InitProducerID), func(request kmsg.Request) (kmsg.Response, error, bool) {
		response := request.ResponseKind().(*kmsg.InitProducerIDResponse)
		response.ErrorCode = kerr.ClusterAuthorizationFailed.Code
		return response, nil, true
	})
	c.ControlKey(int16(kmsg.DescribeConfigs), func(request kmsg.Request) (kmsg.Response, error, bool) {
		c.KeepControl()
		response := request.ResponseKind().(*kmsg.DescribeConfigsResponse)
		for _, asked := range request.(*kmsg.DescribeConfigsRequest).Resources {
			resource := kmsg.NewDescribeConfigsResponseResource()
			resource.ResourceType, resource.ResourceName = asked.ResourceType, asked.ResourceName
			resource.ErrorCode = kerr.TopicAuthorizationFailed.Code
			response.Resources = append(response.Resources, resource)
		}
		return response, nil, true
	})
	checks := p.examine()
	require.Equal(t, health.Failed, checks["producer.idempotence"].Status)
	require.Equal(t, health.OK, checks["topic.exists:orders"].Status)
	require.Equal(t, health.Skipped, checks["topic.max_message_bytes:orders"].Status)
	require.Contains(t, checks["topic.max_message_bytes:orders"].Detail, "uthoriz")
}

func TestWhatDoesNotAnswerIsSkippedAndHidesNothing(t *testing.T) {
	t.Parallel()
	c, p := cluster(t, kfake.SeedTopics(1, "orders"))
	p.config.Topics, p.config.Timeout = []string{"orders"}, 200*time.Millisecond
	released := make(chan struct{})
	c.ControlKey(int16(kmsg.InitProducerID), func(kmsg.Request) (kmsg.Response, error, bool) {
		c.KeepControl()
		c.SleepControl(func() { <-released })
		return nil, nil, false
	})
	checks := p.examine()
	close(released)
	require.Equal(t, health.Skipped, checks["producer.idempotence"].Status)
	require.Equal(t, "no answer within 200ms", checks["producer.idempotence"].Detail)
	require.Equal(t, health.OK, checks["topic.exists:orders"].Status)
	require.Equal(t, health.Failed, checks["postgres.reachable"].Status)
	require.Equal(t, health.Skipped, checks["schema.version"].Status)

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	list, err := health.Examine(ctx, p.services, p.config)
	require.NoError(t, err)
	for _, check := range list {
		require.NotEqual(t, health.Warning, check.Status, check.Name)
	}
}

// The checks' statements about producer and consumer must match the requests that they really send.
func TestProducerAndConsumerDoWhatIsSaidOfThem(t *testing.T) {
	t.Parallel()
	c, p := cluster(t, kfake.SeedTopics(1, "orders"))
	var mu sync.Mutex
	var acks, isolation []int
	var starts []int64 // where reading begins, and goes on
	var sessions []int32
	var producers []int64
	c.Control(func(request kmsg.Request) (kmsg.Response, error, bool) {
		c.KeepControl()
		mu.Lock()
		defer mu.Unlock()
		switch r := request.(type) {
		case *kmsg.ProduceRequest:
			acks = append(acks, int(r.Acks))
			for _, topic := range r.Topics {
				for _, partition := range topic.Partitions {
					var batch kmsg.RecordBatch
					if batch.ReadFrom(partition.Records) == nil {
						producers = append(producers, batch.ProducerID)
					}
				}
			}
		case *kmsg.FetchRequest:
			isolation = append(isolation, int(r.IsolationLevel))
			for _, topic := range r.Topics {
				for _, partition := range topic.Partitions {
					starts = append(starts, partition.FetchOffset)
				}
			}
		case *kmsg.JoinGroupRequest:
			sessions = append(sessions, r.SessionTimeoutMillis)
		}
		return nil, nil, false
	})
	connection := kafka.Connection{Brokers: c.ListenAddrs()}
	publisher, err := kafka.NewPublisher(kafka.PublisherConfig{Connection: connection}, nil)
	require.NoError(t, err)
	defer publisher.Close()
	require.NoError(t, publisher.Publish("orders", event.New("x", []byte("y"), event.WithID("a"))))
	subscriber, err := kafka.NewSubscriber(kafka.SubscriberConfig{Connection: connection, ConsumerGroup: "group"}, nil)
	require.NoError(t, err)
	defer subscriber.Close()
	var messages <-chan *message.Message
	messages, err = subscriber.Subscribe(context.Background(), "orders")
	require.NoError(t, err)
	msg := <-messages
	msg.Ack()

	checks := p.examine()
	mu.Lock()
	defer mu.Unlock()
	require.Equal(t, []int{-1}, acks, checks["producer.acks"].Detail)
	require.Len(t, producers, 1)
	require.GreaterOrEqual(t, producers[0], int64(0), checks["producer.idempotence"].Detail)
	require.NotEmpty(t, starts)
	require.Zero(t, starts[0], "the record that was there before the group")
	require.Contains(t, checks["consumer.start"].Detail, "oldest")
	require.NotEmpty(t, isolation)
	require.NotContains(t, isolation, 0, "0 is read_uncommitted")
	require.NotEmpty(t, sessions)
	require.EqualValues(t, 45_000, sessions[0])
	require.Contains(t, checks["consumer.session_timeout"].Detail, "45s")
}

// withTopic examines a broker that describes the topic "orders" with these settings and this error code.
func withTopic(t *testing.T, settings map[string]string, code int16) map[string]health.Result {
	t.Helper()
	c, p := cluster(t, kfake.NumBrokers(1), kfake.SeedTopics(1, "orders"))
	p.config.Topics = []string{"orders"}
	c.ControlKey(int16(kmsg.DescribeConfigs), func(request kmsg.Request) (kmsg.Response, error, bool) {
		c.KeepControl()
		response := request.ResponseKind().(*kmsg.DescribeConfigsResponse)
		resource := kmsg.NewDescribeConfigsResponseResource()
		resource.ResourceType, resource.ResourceName, resource.ErrorCode = kmsg.ConfigResourceTypeTopic, "orders", code
		for name, value := range settings {
			resource.Configs = append(resource.Configs, kmsg.DescribeConfigsResponseResourceConfig{Name: name, Value: &value})
		}
		response.Resources = append(response.Resources, resource)
		return response, nil, true
	})
	return p.examine()
}

// The cleaner reads a topic's retention with the same function as the doctor.
func TestAnEmptyCleanupPolicyKeepsRecordsForever(t *testing.T) {
	checks := withTopic(t, map[string]string{"cleanup.policy": "", "retention.ms": "1000"}, 0)
	require.Equal(t, health.Warning, checks["retention.window"].Status)
	require.Equal(t, health.OK, checks["topic.cleanup_policy:orders"].Status)

	checks = withTopic(t, map[string]string{"retention.ms": "1000"}, 0)
	require.Equal(t, health.OK, checks["retention.window"].Status)
	require.Equal(t, health.Skipped, checks["topic.cleanup_policy:orders"].Status)

	require.Contains(t, withTopic(t, nil, kerr.UnknownServerError.Code)["retention.window"].Detail, "retention of topic orders")
}

func TestTheWindowMustCoverATopicThatOnlyAnotherServiceWrites(t *testing.T) {
	t.Parallel()
	p := newPatient(t)
	p.alter("retention.ms", "2592000000")
	p.config.Topics = nil
	p.execute("delete from millrace.outbox")
	p.execute("insert into millrace.inbox (consumer, event_id, state, topic, payload_hash) values ('billing', 'a', 'done', '" + p.topic + "', '')")
	check := p.examine()["retention.window"]
	require.Equal(t, health.Failed, check.Status)
	require.Contains(t, check.Detail, p.topic)
}

func TestSettingsThatLoseAcknowledgedEventsAreNamed(t *testing.T) {
	t.Parallel()
	const name = "topic.durability:orders"
	safe := map[string]string{"unclean.leader.election.enable": "false", "retention.bytes": "-1", "cleanup.policy": "delete"}
	require.Equal(t, health.OK, withTopic(t, safe, 0)[name].Status)
	require.Equal(t, health.Skipped, withTopic(t, nil, 0)[name].Status)
	for setting, value := range map[string]string{"unclean.leader.election.enable": "true", "write.caching": "true", "retention.bytes": "1024"} {
		check := withTopic(t, map[string]string{"cleanup.policy": "delete", setting: value}, 0)[name]
		require.Equal(t, health.Warning, check.Status, setting)
		require.Contains(t, check.Detail, setting+"="+value)
	}
}

func TestACheckOfSettingsSaysWhatItCannotSee(t *testing.T) {
	t.Parallel()
	p := newPatient(t)
	p.config.Timeout = time.Minute
	checks := p.examine()
	for _, name := range []string{
		"producer.acks", "producer.partitioner", "producer.compression", "producer.max_message_bytes", "producer.idempotence",
		"consumer.start", "consumer.session_timeout", "wake_up.listen",
	} {
		require.Contains(t, checks[name].Detail, "cannot see", name)
	}
}
