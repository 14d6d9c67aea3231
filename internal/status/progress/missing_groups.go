package progress

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/transport/ask"
)

// MissingGroupAdvice follows a list of consumers whose group is missing.
const MissingGroupAdvice = `If the group has another name, stop the consumer, run "millrace adopt import --consumer NAME --topic TOPIC --group OLD", ` +
	`and start it with NAME as its group`

// MissingGroups takes consumers whose name has no commit on their topic. It returns those whose name has no member that reads the
// topic either. It leaves out the topics that Kafka does not show: they are deleted, or belong to another broker.
func MissingGroups(ctx context.Context, client *kgo.Client, uncommitted []Consumer) (missing []Consumer, err error) {
	uncommitted = slices.DeleteFunc(slices.Clone(uncommitted), func(c Consumer) bool { return c.Name == roster.Requeuer })
	if len(uncommitted) == 0 {
		return nil, nil
	}
	admin := ask.Kafka(client)
	groups, err := admin.DescribeGroups(ctx, distinct(uncommitted, func(c Consumer) string { return c.Name })...)
	if err != nil && !errors.Is(err, kerr.GroupAuthorizationFailed) { // a group that is closed to this login cannot be found either
		return nil, fmt.Errorf("describe groups: %w", err)
	}
	uncommitted = slices.DeleteFunc(uncommitted, func(c Consumer) bool { return groups[c.Name].Readers(c.Topic) > 0 })
	// One topic that is closed to this login would fail a request for several.
	for _, topic := range distinct(uncommitted, func(c Consumer) string { return c.Topic }) {
		listed, err := admin.ListTopics(ctx, topic)
		if err != nil && !errors.Is(err, kerr.TopicAuthorizationFailed) {
			return nil, fmt.Errorf("describe topic %s: %w", topic, err)
		}
		for _, c := range uncommitted {
			if c.GroupMissing = c.Topic == topic && len(listed[topic].Partitions) > 0; c.GroupMissing {
				missing = append(missing, c)
			}
		}
	}
	return missing, nil
}
