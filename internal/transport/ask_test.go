package transport_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/internal/transport/ask"
)

func threeBrokers(t *testing.T) *kfake.Cluster {
	t.Helper()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(3), kfake.SeedTopics(1, "orders"))
	require.NoError(t, err)
	t.Cleanup(cluster.Close)
	offsets := kadm.Offsets{}
	offsets.AddOffset("orders", 0, 7, -1)
	require.NoError(t, ask.Kafka(testkit.ClientOn(t, cluster.ListenAddrs())).CommitAllOffsets(t.Context(), "mail", offsets))
	return cluster
}

// silent returns a listener that answers nothing.
func silent(t *testing.T) net.Listener {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	return listener
}

func requireAnswers(t *testing.T, admin func() *ask.Admin) {
	t.Helper()
	committed, err := admin().FetchOffsets(t.Context(), "mail")
	require.NoError(t, err)
	require.EqualValues(t, 7, committed["orders"][0].At)
	require.NoError(t, admin().FetchManyOffsets(t.Context(), "mail").Error())
	described, err := admin().DescribeGroups(t.Context(), "mail")
	require.NoError(t, errors.Join(err, described["mail"].Err))
	groups, err := admin().ListGroups(t.Context())
	require.NoError(t, err)
	require.Contains(t, groups, "mail")
	ends, err := admin().ListEndOffsets(t.Context(), "orders")
	require.NoError(t, errors.Join(err, ends.Error()))
}

func TestQuestionsSurviveADeadSeed(t *testing.T) {
	t.Parallel()
	cluster, dead := threeBrokers(t), silent(t)
	require.NoError(t, dead.Close())
	for n := range 3 {
		seeds := slices.Insert(cluster.ListenAddrs(), n, dead.Addr().String())
		requireAnswers(t, func() *ask.Admin { return ask.Kafka(testkit.ClientOn(t, seeds)) })
	}
}

func TestQuestionsSurviveADeadCoordinator(t *testing.T) {
	t.Parallel()
	cluster := threeBrokers(t)
	client := testkit.ClientOn(t, cluster.ListenAddrs())
	admin := func() *ask.Admin { return ask.Kafka(client) }
	requireAnswers(t, admin)
	require.NoError(t, cluster.RemoveNode(cluster.CoordinatorFor("mail")))
	requireAnswers(t, admin)
}

func TestOffsetsAreAskedAgainAfterAnElection(t *testing.T) {
	t.Parallel()
	cluster := threeBrokers(t)
	cluster.ControlKey(kmsg.ListOffsets.Int16(), func(request kmsg.Request) (kmsg.Response, error, bool) {
		response := request.ResponseKind().(*kmsg.ListOffsetsResponse)
		response.Topics = []kmsg.ListOffsetsResponseTopic{{Topic: "orders", Partitions: []kmsg.ListOffsetsResponseTopicPartition{{ErrorCode: kerr.OffsetNotAvailable.Code}}}}
		return response, nil, true
	})
	ends, err := ask.Kafka(testkit.ClientOn(t, cluster.ListenAddrs())).ListEndOffsets(t.Context(), "orders", "missing")
	require.NoError(t, errors.Join(err, ends["orders"][0].Err))
	require.ErrorIs(t, ends.Error(), kerr.UnknownTopicOrPartition)
}

func TestASilentBrokerIsPassed(t *testing.T) {
	t.Parallel()
	seeds := append([]string{silent(t).Addr().String()}, threeBrokers(t).ListenAddrs()...)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	patient := kgo.RequestTimeoutOverhead(10 * time.Minute)
	require.NoError(t, ask.Ping(ctx, testkit.ClientOn(t, seeds, patient)))
	_, err := ask.Metadata(ctx, testkit.ClientOn(t, seeds, patient), kmsg.NewPtrMetadataRequest())
	require.NoError(t, errors.Join(err, ctx.Err()))
}

func TestRepeatEndsWhenItCannotHelp(t *testing.T) {
	t.Parallel()
	cluster := threeBrokers(t)
	client := testkit.ClientOn(t, cluster.ListenAddrs())
	endsAfter := func(ctx context.Context, answers ...error) {
		t.Helper()
		tries := 0
		err := ask.Repeat(ctx, client, func() error { tries++; return answers[tries-1] })
		require.Len(t, answers, tries)
		require.Equal(t, answers[tries-1], err)
	}
	endsAfter(t.Context(), kerr.CoordinatorNotAvailable, fmt.Errorf("offsets: %w", kerr.NotCoordinator), kerr.GroupIDNotFound)
	endsAfter(t.Context(), errors.ErrUnsupported, errors.ErrUnsupported, errors.ErrUnsupported)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	endsAfter(ended, kerr.NotCoordinator)
	cluster.Close()
	endsAfter(t.Context(), kerr.NotCoordinator)
}
