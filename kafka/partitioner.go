package kafka

import (
	"cmp"
	"context"
	"hash/crc32"
	"hash/fnv"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/transport"
)

// Partitioner names the rule that chooses a record's partition from its key. Changing it moves keys to other
// partitions, so events of one aggregate that are still on the way may be handled out of order.
type Partitioner string

const (
	// PartitionerJava is the rule of Kafka's own Java client: murmur2. Debezium uses it too.
	PartitionerJava Partitioner = "java"
	// PartitionerSarama is the rule of sarama, which watermill-kafka uses: FNV-1a. A new outbox has it.
	PartitionerSarama Partitioner = "sarama"
	// PartitionerLibrdkafka is the default rule of librdkafka, on which Confluent's clients for Go, Python and .NET build: CRC32.
	// InspectTopic reports it, and an outbox can store it for a topic. It is no value for PublisherConfig.Partitioner.
	PartitionerLibrdkafka Partitioner = "librdkafka"
)

// These partitioners can be shared, because they keep no state for records with a key.
var (
	javaPartitioner   = kgo.StickyKeyPartitioner(nil).ForTopic("")
	saramaPartitioner = kgo.StickyKeyPartitioner(kgo.SaramaCompatHasher(fnv32a)).ForTopic("")
)

// partitioner returns the rule for a message of the topic with this context, which names those of the message's outbox.
func (p *Publisher) partitioner(ctx context.Context, topic string) Partitioner {
	return cmp.Or(Partitioner(transport.PartitionersOf(ctx).Of(topic, string(p.config.Partitioner))), PartitionerJava)
}

func (p *Publisher) partition(r *kgo.Record, fallback string, n int) int32 {
	return p.partitioner(r.Context, r.Topic).partition(r, fallback, n)
}

// partition chooses one of n partitions. A record without a key uses fallback, its event_id, so a retry goes to the same
// partition.
func (p Partitioner) partition(r *kgo.Record, fallback string, n int) int32 {
	if r.Key == nil {
		r = &kgo.Record{Key: []byte(fallback)}
	}
	if p == PartitionerLibrdkafka {
		return int32(crc32.ChecksumIEEE(r.Key) % uint32(n)) //nolint:gosec // Kafka counts partitions in 32 bits
	}
	partitioner := javaPartitioner
	if p == PartitionerSarama {
		partitioner = saramaPartitioner
	}
	return int32(partitioner.Partition(r, n)) //nolint:gosec // below n
}

// fits reports whether the rule can have placed a record that has a key. librdkafka places an empty key at random.
func (p Partitioner) fits(r *kgo.Record, n int) bool {
	return p == PartitionerLibrdkafka && len(r.Key) == 0 || p.partition(r, "", n) == r.Partition
}

func fnv32a(b []byte) uint32 {
	h := fnv.New32a()
	_, _ = h.Write(b)
	return h.Sum32()
}
