package kafka

import (
	"cmp"
	"context"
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
)

// These partitioners can be shared, because they keep no state for records with a key.
var (
	javaPartitioner   = kgo.StickyKeyPartitioner(nil).ForTopic("")
	saramaPartitioner = kgo.StickyKeyPartitioner(kgo.SaramaCompatHasher(fnv32a)).ForTopic("")
)

// partitioner returns the user's setting, or else that of the outbox that a message with this context comes from.
func (p *Publisher) partitioner(ctx context.Context) Partitioner {
	if p.config.Partitioner != "" {
		return p.config.Partitioner
	}
	return cmp.Or(Partitioner(transport.Partitioner(ctx)), PartitionerJava)
}

func (p *Publisher) partition(r *kgo.Record, fallback string, n int) int32 {
	return p.partitioner(r.Context).partition(r, fallback, n)
}

// partition chooses one of n partitions. A record without a key uses fallback, its event_id, so a retry goes to the same
// partition.
func (p Partitioner) partition(r *kgo.Record, fallback string, n int) int32 {
	if r.Key == nil {
		r = &kgo.Record{Key: []byte(fallback)}
	}
	partitioner := javaPartitioner
	if p == PartitionerSarama {
		partitioner = saramaPartitioner
	}
	return int32(partitioner.Partition(r, n)) //nolint:gosec // below n
}

func fnv32a(b []byte) uint32 {
	h := fnv.New32a()
	_, _ = h.Write(b)
	return h.Sum32()
}
