package kafka

// A transport.TopicPermit applies while its topic has one partition. The member that has this partition reads the topic.

import (
	"context"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/millrace-go/millrace/internal/process/backoff"
)

// beginReading comes before a partition's first record. So the permit never makes two partitions wait for each other.
func (s *groupSubscription) beginReading(partition int32) {
	if partition > 0 {
		s.permit.Lift()
	}
	s.permit.Enter()
}

// countPartitions lifts the permit of a member that has no other partition than the first, once the topic has several. Health and the
// log report elsewhere that the brokers do not answer.
func (s *groupSubscription) countPartitions(ctx context.Context) {
	for s.permit.State().Applies {
		asking, cancel := context.WithTimeout(ctx, listTimeout)
		found, err := kadm.NewClient(s.client).ListTopics(asking, s.topic)
		cancel()
		pause := s.config.MetadataMaxAge
		switch partitions := len(found[s.topic].Partitions); {
		case err != nil || partitions == 0:
			pause = min(pause, joinLook)
		case partitions > 1:
			s.permit.Lift()
			return
		}
		if backoff.Sleep(ctx, pause) != nil {
			return
		}
	}
}
