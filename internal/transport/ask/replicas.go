package ask

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kadm"
)

// ReplicaShortage describes the first partition whose leader refuses records because too few replicas are in sync, or returns nil. least
// is the topic's min.insync.replicas. Kafka requires no more replicas than a partition has.
func ReplicaShortage(partitions []kadm.PartitionDetail, least int) error {
	for _, p := range partitions {
		if p.Leader >= 0 && len(p.ISR) < min(least, len(p.Replicas)) {
			return fmt.Errorf("partition %d has %d of %d replicas in sync, and min.insync.replicas is %d: bring its brokers back",
				p.Partition, len(p.ISR), len(p.Replicas), least)
		}
	}
	return nil
}
