package switchover

import (
	"cmp"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/millrace-go/millrace/internal/carriers"
	"github.com/millrace-go/millrace/internal/carriers/replication"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/transport/ask"
)

//go:embed sql/topics_in_use.sql
var topicsInUseSQL string

// The defaults of Kafka's Java producer and of a topic, in bytes.
const (
	producerRequestSize = 1 << 20
	producerBatchSize   = 16 << 10
	topicMessageBytes   = producerRequestSize + 12
)

// adviseStart says how to connect the connector to its slot.
func (s *switching) adviseStart() {
	s.result.Remains = append(s.result.Remains,
		"if the connector has run before, stop it and "+replication.DeleteOffsets,
		fmt.Sprintf("start the connector on publication %s and slot %s", s.result.Publication, s.result.Slot))
}

// sizeLimit is a topic's max.message.bytes.
type sizeLimit struct {
	topic string
	bytes int
}

// sizeAdvice returns the setting that the connector's producer needs for these topics, or nothing if its default fits.
//
// If the producer refuses a record, the connector stops before the next one. If the broker refuses it, later records of its key are
// on their way already. So the producer's limit must not exceed that of any topic.
func (s *switching) sizeAdvice(ctx context.Context) ([]string, error) {
	topics, err := postgres.Collect(ctx, s.db, func(topic *string) []any { return []any{topic} }, s.query(topicsInUseSQL))
	if err != nil || len(topics) == 0 {
		return nil, err
	}
	const setting = "producer.override.max.request.size"
	limits, err := s.sizeLimits(ctx, topics)
	if err != nil {
		return []string{fmt.Sprintf("set the connector's %s to the lowest max.message.bytes of your topics, which Kafka did not tell: %v", setting, err)}, ctx.Err()
	}
	if len(limits) == 0 {
		return nil, nil
	}
	lowest := slices.MinFunc(limits, func(a, b sizeLimit) int { return cmp.Compare(a.bytes, b.bytes) })
	set := fmt.Sprintf("give the connector %s=%d", setting, lowest.bytes)
	if lowest.bytes < producerBatchSize {
		set += fmt.Sprintf(" and producer.override.batch.size=%d", lowest.bytes)
	}
	switch {
	case lowest.bytes < producerRequestSize:
		return []string{fmt.Sprintf("%s, the limit of topic %s. Otherwise later events overtake one that is too large", set, lowest.topic)}, nil
	case lowest.bytes > topicMessageBytes:
		return []string{fmt.Sprintf("%s, the limit of topic %s. Otherwise an event over 1 MiB stops the connector", set, lowest.topic)}, nil
	}
	return nil, nil
}

// sizeLimits leaves out the topics that do not exist.
func (s *switching) sizeLimits(ctx context.Context, topics []string) (limits []sizeLimit, err error) {
	client, err := s.Kafka.NewClient(nil)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, carriers.ListTimeout)
	defer cancel()
	described, err := ask.Kafka(client).DescribeTopicConfigs(ctx, topics...)
	if err != nil {
		return nil, err
	}
	for _, topic := range described {
		n := slices.IndexFunc(topic.Configs, func(c kadm.Config) bool { return c.Key == "max.message.bytes" })
		switch {
		case errors.Is(topic.Err, kerr.UnknownTopicOrPartition):
			continue
		case topic.Err != nil:
			return nil, fmt.Errorf("topic %s: %w", topic.Name, topic.Err)
		case n < 0:
			return nil, fmt.Errorf("topic %s has no such setting", topic.Name)
		}
		bytes, err := strconv.Atoi(topic.Configs[n].MaybeValue())
		if err != nil {
			return nil, fmt.Errorf("topic %s: %w", topic.Name, err)
		}
		limits = append(limits, sizeLimit{topic.Name, bytes})
	}
	return limits, nil
}
