package transport_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/internal/transport/ask"
)

func TestGroupsOfBothProtocolsAreDescribed(t *testing.T) {
	t.Parallel()
	brokers := threeBrokers(t).ListenAddrs()
	testkit.ClientOn(t, brokers, kgo.ConsumerGroup("classic"), kgo.ConsumeTopics("orders"))
	testkit.ClientOn(t, brokers, kgo.ConsumerGroup("newer"), kgo.ConsumeTopics("orders"), kgo.Balancers(kgo.RangeBalancer()), kgo.ServerSideBalancer())
	admin := ask.Kafka(testkit.ClientOn(t, brokers))
	require.Eventually(t, func() bool {
		groups, err := admin.DescribeGroups(t.Context(), "classic", "newer", "absent")
		return err == nil && len(groups["absent"].Members) == 0 &&
			groups["classic"].Readers("orders") == 1 && groups["classic"].Readers("other") == 0 &&
			groups["newer"].Readers("orders") == 1 && groups["newer"].Readers("other") == 0
	}, time.Minute, 20*time.Millisecond)
}

func TestABrokerWithOneProtocolDescribesAnAbsentGroup(t *testing.T) {
	t.Parallel()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.MaxVersions(kversion.V3_3_0()))
	require.NoError(t, err)
	t.Cleanup(cluster.Close)
	groups, err := ask.Kafka(testkit.ClientOn(t, cluster.ListenAddrs())).DescribeGroups(t.Context(), "absent")
	require.NoError(t, err)
	require.Empty(t, groups["absent"].Members)
}
