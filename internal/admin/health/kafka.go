package health

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/admin/grouplag"
	"github.com/millrace-go/millrace/internal/status/progress"
	"github.com/millrace-go/millrace/internal/transport/ask"
)

// kafkaTimeout is how long a reading waits for Kafka. A verdict is needed most while Kafka is down.
const kafkaTimeout = 2 * time.Second

// Kafka is what Kafka knows about the consumers. It is empty without a connection.
type Kafka struct {
	answered bool
	groups   []grouplag.Group
	members  progress.Members
	missing  []progress.Consumer
	ages     grouplag.Ages
	arriving map[string]float64 // records a second, by topic
}

// ReadKafka reads the groups that have the consumers' names. It reads nothing if client is nil.
func ReadKafka(ctx context.Context, client *kgo.Client, consumers []Consumer) (k Kafka, err error) {
	if client == nil {
		return k, nil
	}
	ctx, cancel := context.WithTimeout(ctx, kafkaTimeout)
	defer cancel()
	// A ping is not retried, so a refused connection ends the reading at once, with its own error.
	if err = ask.Ping(ctx, client); err == nil && len(consumers) > 0 {
		var names []string
		for _, one := range consumers {
			names = append(names, one.Name)
		}
		if k.groups, err = grouplag.Existing(ctx, client, names); err == nil {
			k.members, err = grouplag.MembersOf(ctx, client, k.groups)
		}
		if err == nil {
			k.missing, err = progress.MissingGroups(ctx, client, k.uncommitted(consumers))
		}
		if err == nil {
			k.arriving, err = arriving(ctx, client, k.groups)
		}
	}
	k.answered = err == nil
	return k, err
}

// uncommitted returns the consumers whose name has no commit on their topic.
func (k *Kafka) uncommitted(consumers []Consumer) (found []progress.Consumer) {
	committed := map[[2]string]bool{}
	for _, g := range k.groups {
		for _, p := range g.Partitions {
			committed[[2]string{g.Group, p.Topic}] = true
		}
	}
	for _, c := range consumers {
		if !c.forgotten && !committed[[2]string{c.Name, c.Topic}] {
			found = append(found, progress.Consumer{Name: c.Name, Topic: c.Topic})
		}
	}
	return found
}

// ReadAges adds the ages of the groups' first unread records. It opens connections for each group that has a lag.
func (k *Kafka) ReadAges(ctx context.Context, client *kgo.Client) (err error) {
	k.ages, err = grouplag.ReadAges(ctx, client, k.groups)
	return err
}

// arriving measures the present pace of the topics that have a lag. It includes producers that use another database.
func arriving(ctx context.Context, client *kgo.Client, groups []grouplag.Group) (map[string]float64, error) {
	ends := map[string]map[int32]int64{}
	var topics []string
	for _, g := range groups {
		for _, p := range g.Partitions {
			if p.Lag() == 0 {
				continue
			}
			if ends[p.Topic] == nil {
				ends[p.Topic], topics = map[int32]int64{}, append(topics, p.Topic)
			}
			ends[p.Topic][p.Partition] = p.End
		}
	}
	paces := map[string]float64{}
	if topics == nil {
		return paces, nil
	}
	firsts, err := ask.Kafka(client).ListOffsetsAfterMilli(ctx, time.Now().Add(-present).UnixMilli(), topics...)
	if err != nil {
		return nil, fmt.Errorf("recent offsets: %w", err)
	}
	firsts.Each(func(first kadm.ListedOffset) {
		if first.Err == nil && first.Offset >= 0 { // a partition without a leader gets no records
			paces[first.Topic] += float64(max(0, ends[first.Topic][first.Partition]-first.Offset)) / present.Seconds()
		}
	})
	return paces, nil
}
