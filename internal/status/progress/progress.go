// Package progress reads how far consumers have come in Kafka or in PostgreSQL's log, for the commands, the console and the metrics.
package progress

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/millrace-go/millrace/internal/transport/ask"
	"github.com/millrace-go/millrace/internal/transport/records"
)

// Partition says how far a consumer group has read a partition.
type Partition struct {
	Topic      string
	Partition  int32
	Start, End int64  // End is the high watermark
	Unstable   int64  // the offsets before End from the first record of an open transaction on
	Committed  int64  // -1 if the group has committed nothing
	Metadata   string // of the commit
}

// Next returns the offset of the first record that still exists and that the group has not committed.
func (p Partition) Next() int64 { return max(p.Start, p.Committed) }

// Lag returns the number of offsets that the group has not committed.
func (p Partition) Lag() int64 { return max(0, p.End-p.Next()) }

// Stable returns the offset at which a consumer must stop.
func (p Partition) Stable() int64 { return p.End - p.Unstable }

// OpenTransaction names the transaction that the group waits for. It returns "" if the group has records to read, or has no lag.
func (p Partition) OpenTransaction() string {
	if p.Lag() == 0 || p.Next() < p.Stable() {
		return ""
	}
	return records.Partition{Topic: p.Topic, Number: p.Partition}.OpenTransaction(p.Stable())
}

// OpenTransaction returns the first transaction that the partitions wait for, and the lag of all that wait for one.
func OpenTransaction(partitions []Partition) (first string, lag int64) {
	for _, p := range partitions {
		if transaction := p.OpenTransaction(); transaction != "" {
			first, lag = cmp.Or(first, transaction), lag+p.Lag()
		}
	}
	return first, lag
}

// BehindLog reports whether Kafka has deleted records after the committed offset.
func (p Partition) BehindLog() bool { return p.Committed >= 0 && p.Committed < p.Start }

// Bounds has the first, the last and the stable offsets of topics.
type Bounds struct{ starts, ends, stable kadm.ListedOffsets }

// ReadBounds leaves out a partition that does not exist.
func ReadBounds(ctx context.Context, admin *ask.Admin, topics []string) (b Bounds, err error) {
	if len(topics) == 0 {
		return b, nil
	}
	if b.starts, err = admin.ListStartOffsets(ctx, topics...); err == nil {
		b.ends, err = admin.ListEndOffsets(ctx, topics...)
	}
	if err == nil { // asked last, so only an open transaction makes one lower than its end
		b.stable, err = admin.ListStableOffsets(ctx, topics...)
	}
	if err != nil {
		return b, fmt.Errorf("ends of topics: %w", err)
	}
	for _, listed := range []kadm.ListedOffsets{b.starts, b.ends, b.stable} {
		for topic, partitions := range listed {
			for number, o := range partitions {
				switch {
				case errors.Is(o.Err, kerr.UnknownTopicOrPartition):
					delete(partitions, number)
				case o.Err != nil:
					return b, fmt.Errorf("ends of %s, partition %d: %w", topic, number, o.Err)
				}
			}
		}
	}
	return b, nil
}

// Progress covers every partition of each topic that has a committed offset.
func (b Bounds) Progress(offsets kadm.OffsetResponses) []Partition {
	var all []Partition
	for topic := range offsets {
		for number, end := range b.ends[topic] {
			start, ok := b.starts.Lookup(topic, number)
			if !ok {
				continue
			}
			p := Partition{Topic: topic, Partition: number, Start: start.Offset, End: end.Offset, Committed: -1}
			if stable, ok := b.stable.Lookup(topic, number); ok {
				p.Unstable = max(0, p.End-stable.Offset)
			}
			if o, ok := offsets.Lookup(topic, number); ok {
				p.Committed, p.Metadata = o.At, o.Metadata
			}
			all = append(all, p)
		}
	}
	slices.SortFunc(all, func(a, b Partition) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	return all
}
