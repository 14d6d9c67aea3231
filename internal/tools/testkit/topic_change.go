package testkit

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

const changePoll = 10 * time.Millisecond

// AlterTopic changes a setting of a topic, and waits until the broker reports the new value.
func AlterTopic(t testing.TB, addresses []string, topic, setting, value string) {
	t.Helper()
	changeTopic(t, addresses, func(admin *kadm.Client) {
		altered, err := admin.AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: setting, Value: &value}}, topic)
		require.NoError(t, err)
		require.NoError(t, altered[0].Err)
	}, func(c *assert.CollectT, admin *kadm.Client) {
		described, err := admin.DescribeTopicConfigs(t.Context(), topic)
		require.NoError(c, err)
		isNew := func(config kadm.Config) bool { return config.Key == setting && config.MaybeValue() == value }
		require.True(c, slices.ContainsFunc(described[0].Configs, isNew), "%s of %s is not %s", setting, topic, value)
	})
}

// GrowTopic raises a topic's number of partitions to total, and waits until every partition has a leader.
func GrowTopic(t testing.TB, addresses []string, topic string, total int) {
	t.Helper()
	changeTopic(t, addresses, func(admin *kadm.Client) {
		grown, err := admin.UpdatePartitions(t.Context(), total, topic)
		require.NoError(t, errors.Join(err, grown.Error()))
	}, func(c *assert.CollectT, admin *kadm.Client) {
		listed, err := admin.ListTopics(t.Context(), topic)
		require.NoError(c, err)
		require.Equal(c, total, ledPartitions(listed[topic]))
	})
}

// DeleteTopic deletes a topic, and waits until the broker reports it as unknown.
func DeleteTopic(t testing.TB, addresses []string, topic string) {
	t.Helper()
	changeTopic(t, addresses, func(admin *kadm.Client) {
		_, err := admin.DeleteTopic(t.Context(), topic)
		require.NoError(t, err)
	}, func(c *assert.CollectT, admin *kadm.Client) {
		listed, err := admin.ListTopics(t.Context(), topic)
		require.NoError(c, err)
		require.ErrorIs(c, listed[topic].Err, kerr.UnknownTopicOrPartition)
	})
}

// changeTopic calls change, and repeats applied until it passes. Kafka can confirm a change before the broker has applied it.
func changeTopic(t testing.TB, addresses []string, change func(*kadm.Client), applied func(*assert.CollectT, *kadm.Client)) {
	t.Helper()
	admin := kadm.NewClient(ClientOn(t, addresses, kgo.MetadataMinAge(changePoll)))
	defer admin.Close()
	change(admin)
	require.EventuallyWithT(t, func(c *assert.CollectT) { applied(c, admin) }, kafkaTimeout, changePoll)
}
