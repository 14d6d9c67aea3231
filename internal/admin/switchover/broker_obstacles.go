package switchover

import (
	"context"
	_ "embed"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/millrace-go/millrace/internal/carriers"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/format/prose"
	"github.com/millrace-go/millrace/internal/transport/ask"
)

//go:embed sql/broker_topics.sql
var brokerTopicsSQL string

// kafkaTopic is a topic that Kafka has.
type kafkaTopic struct {
	ID         string `json:"id"`
	Partitions int    `json:"partitions"`
	used       bool   // it has had a record
}

// survey learns what the switch depends on. It takes no lock.
func (s *kafkaSwitching) survey(ctx context.Context) error {
	w, err := s.readWaiting(ctx, s.db)
	if err != nil {
		return err
	}
	ends, err := s.readEnds(ctx, s.db)
	if err != nil {
		return err
	}
	topics, err := postgres.Collect(ctx, s.db, func(topic *string) []any { return []any{topic} }, s.query(carriers.UnsettledSQL+brokerTopicsSQL), string(ends))
	if err != nil {
		return err
	}
	s.result.Unsent, s.result.Topics = w.Unsent, append(s.result.Topics, topics...)
	if s.result.Consumers, err = readLogConsumers(ctx, s.db, s.schema, ends); err != nil {
		return err
	}
	for _, c := range s.result.Consumers {
		dead := header.DeadLetterTopic(c.Topic)
		topics = append(topics, c.Topic, dead)
		if !c.Forgotten && !slices.Contains(s.result.DeadLetterTopics, dead) {
			s.result.DeadLetterTopics = append(s.result.DeadLetterTopics, dead)
		}
	}
	slices.Sort(topics)
	return s.describeTopics(ctx, slices.Compact(topics))
}

func (s *kafkaSwitching) describeTopics(ctx context.Context, names []string) error {
	s.topics = map[string]kafkaTopic{}
	if len(names) == 0 { // Kafka would describe all its topics
		return nil
	}
	client, err := s.config.Kafka.NewClient(nil)
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, carriers.ListTimeout)
	defer cancel()
	admin := ask.Kafka(client)
	for _, name := range names { // one by one, because a single denied topic fails a whole request
		described, err := admin.ListTopics(ctx, name)
		err = errors.Join(err, described[name].Err)
		if errors.Is(err, kerr.UnknownTopicOrPartition) || errors.Is(err, kerr.TopicAuthorizationFailed) || errors.Is(err, kerr.InvalidTopicException) {
			continue
		}
		if err != nil {
			return fmt.Errorf("topic %s: %w", name, err)
		}
		ends, err := admin.ListEndOffsets(ctx, name)
		if err = errors.Join(err, ends.Error()); err != nil {
			return fmt.Errorf("topic %s: %w", name, err)
		}
		id := described[name].ID
		topic := kafkaTopic{ID: hex.EncodeToString(id[:]), Partitions: len(described[name].Partitions)}
		ends.Each(func(end kadm.ListedOffset) { topic.used = topic.used || end.Offset > 0 })
		s.topics[name] = topic
	}
	return nil
}

func (s *kafkaSwitching) lacks(topic string) bool {
	_, exists := s.topics[topic]
	return !exists
}

// obstacles lists the missing topics, and the consumers for which the switch would stop the relays in vain.
func (s *kafkaSwitching) obstacles() (o obstacles) {
	for _, topic := range s.result.Topics {
		o.add(s.lacks(topic), "Kafka has no topic %s, or hides it from this login. Create the topic", topic)
	}
	for _, c := range s.result.Consumers {
		o.add(c.holdsSwitch() && (c.Paused || c.Reader == "" || c.behind() > s.timeout), "%s", c.obstacle())
	}
	return o
}

// advice lists what the operator must do or know before the deploy.
func (s *kafkaSwitching) advice() (all []string) {
	var used, absent []string
	for _, c := range s.result.Consumers {
		if s.topics[c.Topic].used && !slices.Contains(used, c.Topic) {
			used = append(used, c.Topic)
		}
		if dead := header.DeadLetterTopic(c.Topic); !c.Forgotten && s.lacks(dead) && !slices.Contains(absent, dead) {
			absent = append(absent, dead)
		}
		if c.Unread > 0 && !c.holdsSwitch() {
			all = append(all, c.backlog()+", which it will not get from Kafka. It is forgotten; before you start it again, run: millrace reconcile refill")
		}
	}
	if len(used) > 0 {
		all = append(all, "check the records that Kafka has already in "+strings.Join(used, ", ")+": your consumers will handle them")
	}
	if len(absent) > 0 {
		all = append(all, "create "+strings.Join(absent, ", ")+", unless you send dead-letter records elsewhere or not at all")
	}
	return append(all, "deploy every program with Kafka's brokers right after the switch: events wait until then")
}

// holdsSwitch reports whether the switch must wait for the consumer.
func (c LogConsumer) holdsSwitch() bool { return c.Unread > 0 && (!c.Forgotten || c.Reader != "") }

func (c LogConsumer) behind() time.Duration {
	return time.Duration(c.OldestUnreadMS) * time.Millisecond
}

func (c LogConsumer) backlog() string {
	return fmt.Sprintf("consumer %s has %s in %s", c.Consumer, prose.Count(c.Unread, "unread event"), c.Topic)
}

func (c LogConsumer) obstacle() string {
	switch {
	case c.Paused:
		return fmt.Sprintf("%s, and is paused. Run: millrace consumer resume %s", c.backlog(), c.Consumer)
	case c.Reader == "":
		return fmt.Sprintf("%s, and does not run. Start it, or give it up with: millrace retention forget %s --topic %s", c.backlog(), c.Consumer, c.Topic)
	}
	return fmt.Sprintf("%s, and is %s behind. Let it catch up, or raise the timeout; see: millrace lag", c.backlog(), c.behind().Round(time.Second))
}
