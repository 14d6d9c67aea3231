//go:build gate

package health_test

import (
	"net"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/millrace-go/millrace/internal/admin/health"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

const coordinator = "consumer.coordinator"

// withConsumer is a cluster of one broker, and a patient whose database knows the consumer "billing".
func withConsumer(t *testing.T) (*kfake.Cluster, *patient) {
	t.Helper()
	c, p := cluster(t, kfake.NumBrokers(1), kfake.SeedTopics(1, "orders"))
	p.db = testkit.Migrated(t)
	p.services.DB, p.services.DatabaseError, p.config.Timeout = p.db, nil, 10*time.Second
	p.execute("insert into millrace.retention_consumer (consumer, topic) values ('billing', 'orders')")
	return c, p
}

// describe makes the broker answer that these topics have one partition with three replicas, of which inSync are in sync, and that all
// topics and brokers have the setting. No other topic exists.
func describe(t *testing.T, c *kfake.Cluster, inSync int, setting, value string, topics ...string) {
	t.Helper()
	address, err := net.ResolveTCPAddr("tcp", c.ListenAddrs()[0])
	require.NoError(t, err)
	c.ControlKey(kmsg.Metadata.Int16(), func(request kmsg.Request) (kmsg.Response, error, bool) {
		c.KeepControl()
		response := request.ResponseKind().(*kmsg.MetadataResponse)
		response.Brokers = []kmsg.MetadataResponseBroker{{Host: address.IP.String(), Port: int32(address.Port)}}
		for _, asked := range request.(*kmsg.MetadataRequest).Topics {
			topic := kmsg.MetadataResponseTopic{Topic: asked.Topic, IsInternal: *asked.Topic == "__consumer_offsets"}
			if replicas := []int32{0, 1, 2}; slices.Contains(topics, *asked.Topic) {
				topic.Partitions = []kmsg.MetadataResponseTopicPartition{{Replicas: replicas, ISR: replicas[:inSync]}}
			} else {
				topic.ErrorCode = kerr.UnknownTopicOrPartition.Code
			}
			response.Topics = append(response.Topics, topic)
		}
		return response, nil, true
	})
	c.ControlKey(kmsg.DescribeConfigs.Int16(), func(request kmsg.Request) (kmsg.Response, error, bool) {
		c.KeepControl()
		response := request.ResponseKind().(*kmsg.DescribeConfigsResponse)
		for _, asked := range request.(*kmsg.DescribeConfigsRequest).Resources {
			response.Resources = append(response.Resources, kmsg.DescribeConfigsResponseResource{
				ResourceType: asked.ResourceType, ResourceName: asked.ResourceName,
				Configs: []kmsg.DescribeConfigsResponseResourceConfig{{Name: setting, Value: &value}},
			})
		}
		return response, nil, true
	})
}

func TestAGroupsRefusalFailsOnlyIfItOutlastsAnElection(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]struct {
		reason *kerr.Error
		count  int
		status health.Status
		detail string
	}{
		"election":       {kerr.CoordinatorNotAvailable, 3, health.OK, "groups: 1"},
		"no coordinator": {kerr.CoordinatorNotAvailable, -1, health.Failed, "billing: .*offsets.topic.replication.factor.*COORDINATOR_NOT_AVAILABLE"},
		"another login":  {kerr.GroupAuthorizationFailed, -1, health.Warning, "billing: .*GROUP_AUTHORIZATION_FAILED"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, p := withConsumer(t)
			due := false // after the check of the producer id, so that no earlier check uses the refusals up
			c.Fault(kfake.Fault{Err: want.reason, Count: want.count, When: func(request kmsg.Request) bool {
				due = due || request.Key() == kmsg.InitProducerID.Int16()
				return due && request.Key() == kmsg.FindCoordinator.Int16()
			}})
			checks := p.examine()
			require.Equal(t, want.status, checks[coordinator].Status, checks[coordinator].Detail)
			require.Regexp(t, want.detail, checks[coordinator].Detail)
			if want.status == health.Failed {
				require.Contains(t, checks["consumer.members"].Detail, "see "+coordinator)
			}
		})
	}
}

func TestTooFewReplicasInSyncFailForATopicAndForTheGroups(t *testing.T) {
	t.Parallel()
	for inSync, want := range map[int]health.Status{1: health.Failed, 2: health.OK} {
		c, p := withConsumer(t)
		p.config.Topics = []string{"orders"}
		describe(t, c, inSync, "min.insync.replicas", "2", "orders", "__consumer_offsets")
		checks := p.examine()
		for name, reason := range map[string]string{"topic.min_insync_replicas:orders": "NOT_ENOUGH_REPLICAS", coordinator: "COORDINATOR_NOT_AVAILABLE"} {
			require.Equal(t, want, checks[name].Status, checks[name].Detail)
			if want == health.Failed {
				require.Contains(t, checks[name].Detail, reason)
				require.Contains(t, checks[name].Detail, "1 of 3 replicas in sync")
			}
		}
	}
}

func TestAClusterWithoutConsumersIsNotAskedForACoordinator(t *testing.T) {
	t.Parallel()
	for replicas, want := range map[int]health.Status{1: health.OK, 3: health.Warning} {
		c, p := withConsumer(t)
		p.execute("delete from millrace.retention_consumer")
		describe(t, c, 0, "offsets.topic.replication.factor", strconv.Itoa(replicas))
		asked := c.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.FindCoordinator}, Observe: true, Count: -1})
		check := p.examine()[coordinator]
		require.Equal(t, want, check.Status, check.Detail)
		require.Zero(t, asked.Hits(), "the question creates Kafka's topic for groups")
	}
}
