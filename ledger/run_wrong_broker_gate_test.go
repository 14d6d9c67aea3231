//go:build gate

package ledger_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/ledger"
)

// wrongBroker returns the settings for a broker that has only one empty topic.
func (s *shop) wrongBroker(topic string) ledger.Config {
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, topic))
	require.NoError(s.t, err)
	s.t.Cleanup(cluster.Close)
	config := s.bare()
	config.Connection = kafka.Connection{Brokers: cluster.ListenAddrs()}
	return config
}

func TestTheWrongBrokerLeavesNoFinding(t *testing.T) {
	t.Parallel()
	for name, suffix := range map[string]string{"with the topic": "", "without the topic": ".other"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShop(t, 1)
			wrong := s.wrongBroker(s.topic + suffix)
			s.sent(1)
			s.expire()
			s.sent(2)
			require.Empty(t, missing(s.run(s.bare())))
			s.exec("update millrace.ledger_run set plan = plan - 'lives'") // as an older program leaves it
			for range 2 {
				require.Len(t, missing(s.incremental(wrong)), 4, "only the events that had not expired")
			}
			s.expire()
			require.Empty(t, missing(s.incremental(s.bare())))
			require.Empty(t, missing(s.run(wrong)))
		})
	}
}

func TestTheWrongBrokerHidesNoLoss(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	wrong := s.wrongBroker(s.topic)
	client := testkit.ClientOn(t, wrong.Connection.Brokers)
	for range 10 {
		require.NoError(t, client.ProduceSync(t.Context(), &kgo.Record{Topic: s.topic}).FirstErr())
	}
	_, err := kadm.NewClient(client).DeleteRecords(t.Context(), kadm.OffsetsList{{Topic: s.topic, At: 10}}.Offsets())
	require.NoError(t, err)
	s.sent(1)
	s.run(s.bare())
	s.run(wrong)
	lost := s.wipe(partitionIs(0))
	require.Equal(t, lost, missing(s.run(s.bare())), "their offsets have expired only in the wrong topic")

	s.sent(2)
	s.expire()
	for _, config := range []ledger.Config{s.bare(), wrong, s.bare()} {
		require.Equal(t, lost, missing(s.run(config)))
	}
}

func TestARecreatedTopicLacksOnlyWhatHadNotExpired(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	s.sent(1)
	s.expire()
	s.sent(2)
	s.run(s.bare())
	lost := s.wipe(partitionIs(0))
	s.sent(3) // at the offsets that had expired
	lost = sorted(append(lost, s.wipe(partitionIs(0))...))
	require.Len(t, lost, 8)
	require.Equal(t, lost, missing(s.run(s.bare())))
}
