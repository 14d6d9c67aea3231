package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/process/guard"
	"github.com/millrace-go/millrace/internal/process/logkeys"
)

// PartitionStats shows the progress of a subscription on one assigned partition.
type PartitionStats struct {
	Topic      string
	Partition  int32
	Partitions int // partition count of the topic

	// End is the offset after the partition's last record, its high watermark.
	End int64

	// Committed is the group's committed offset, as far as this member knows. It is -1 if nothing is committed or there is no
	// group.
	Committed int64

	// Handled is the offset that will be committed next: all records before it are handled. Until the first record is read, it is
	// the offset where reading starts.
	Handled int64

	// Lag is End minus Handled. It includes handled records that follow an unhandled record.
	Lag int64

	// BehindTransaction is the part of Lag that a consumer cannot read yet: the offsets from the first record of a producer's open Kafka
	// transaction on.
	BehindTransaction int64

	// InFlight counts the records in memory that are being handled or wait for an earlier record of their key. InFlightBytes is
	// the size of their keys, values and headers.
	InFlight      int
	InFlightBytes int64

	// OldestUnfinished is the age of the first unhandled record in memory. The age counts from the record's timestamp, or from
	// the time of reading if it has none. It is 0 if no record is in memory; Lag shows whether records wait in Kafka.
	OldestUnfinished time.Duration

	// BusyUntil is the last moment at which the records in memory had a good reason to wait: a slow handler within its time limit, a
	// rate limit or a circuit breaker. Only the time after it is a stall. It is zero unless package pipeline or router runs the consumer.
	BusyUntil time.Time

	// Start is the offset at which this member began to read the partition. It is set only with an OffsetStore.
	Start int64

	// Reread counts the offsets from Start on that are read again because the database was restored or has failed over.
	Reread int64

	// Foreign says that a consumer of another database had committed Start. See SubscriberConfig.RefuseForeignOffsets.
	Foreign bool
}

// Lost is a range of offsets that Kafka deleted before the consumer read them. This happens when a consumer lags or is stopped
// for longer than the topic's retention. Reading continues at To. The range includes offsets of compacted records and of aborted
// transactions.
type Lost struct {
	Topic     string
	Partition int32
	From, To  int64 // the first offset that is lost, and the first that is not
}

func (l Lost) String() string {
	return fmt.Sprintf("%s partition %d: offsets %d to %d were deleted before they were read", l.Topic, l.Partition, l.From, l.To-1)
}

// readOffset says how far an assigned partition has been read.
type readOffset struct {
	next      int64 // offset to be read next, -1 = the broker decides
	committed int64 // as it was when the partition was assigned, -1 = nothing
}

// follow moves a partition's read offset past the fetched records. A gap in the offsets is normal, because compaction leaves gaps.
// Only the part of a gap before the start of the log is a loss.
func (s *groupSubscription) follow(fetched kgo.FetchPartition) {
	first, last := fetched.Records[0].Offset, fetched.Records[len(fetched.Records)-1].Offset
	s.mu.Lock()
	next := int64(-1)
	if at, ok := s.readOffsets[fetched.Partition]; ok {
		next = at.next
	}
	s.mu.Unlock()
	s.setReadOffset(fetched.Partition, last+1)
	if to := min(first, fetched.LogStartOffset); next >= 0 && next < to {
		s.report(Lost{Topic: s.topic, Partition: fetched.Partition, From: next, To: to})
	}
}

func (s *groupSubscription) report(lost Lost) {
	s.logger.Error("Records were deleted before they were read", errors.New(lost.String()),
		watermill.LogFields{"partition": lost.Partition, "from": lost.From, "to": lost.To})
	if s.config.OnLost != nil {
		guard.Hook(s.logger, "OnLost", logkeys.Event{Topic: lost.Topic}, func() { s.config.OnLost(lost) })
	}
}

func (s *groupSubscription) setReadOffset(number int32, next int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if at, ok := s.readOffsets[number]; ok {
		at.next = next
		return
	}
	s.readOffsets[number] = &readOffset{next: next, committed: -1}
	s.beginReading(number)
	s.workers.Divide(len(s.readOffsets))
	s.workers.Wake() // makeRoom must stop waiting without a limit, because there is another partition to read
}

func (s *groupSubscription) setCommitted(number int32, committed int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if at, ok := s.readOffsets[number]; ok {
		at.committed = committed
	}
}

// stats combines the brokers' end offsets with the state in memory.
func (s *groupSubscription) stats(ctx context.Context) ([]PartitionStats, error) {
	admin := kadm.NewClient(s.client)
	listed, err := admin.ListEndOffsets(ctx, s.topic)
	if err != nil {
		return nil, err
	}
	stable, err := admin.ListCommittedOffsets(ctx, s.topic) // asked second, so only an open transaction makes one lower than its end
	if err != nil {
		return nil, err
	}
	committed := s.client.CommittedOffsets()[s.topic]
	s.mu.Lock()
	defer s.mu.Unlock()
	var all []PartitionStats
	var errs []error
	for number, held := range s.stored.heldBack() {
		if end, ok := listed[s.topic][number]; ok && s.readOffsets[number] == nil {
			held.Topic, held.Partition, held.Partitions = s.topic, number, len(listed[s.topic])
			held.setLag(end, stable)
			all = append(all, held)
		}
	}
	for number, at := range s.readOffsets {
		end, ok := listed[s.topic][number]
		if end.Err = cmp.Or(end.Err, stable[s.topic][number].Err); !ok || end.Err != nil {
			errs = append(errs, fmt.Errorf("end of partition %d: %w", number, cmp.Or(end.Err, error(kerr.UnknownTopicOrPartition))))
			continue
		}
		stats := PartitionStats{
			Topic: s.topic, Partition: number, Partitions: len(listed[s.topic]),
			Committed: at.committed, Handled: max(0, at.next),
		}
		if c, ok := committed[number]; ok {
			stats.Committed = max(stats.Committed, c.Offset)
		}
		if stored := s.stored.of(number); stored != nil {
			stats.Start, stats.Reread, stats.Foreign = max(stored.start, 0), stored.reread, stored.foreign
		}
		if p, ok := s.partitions[number]; ok {
			stats.add(p.Backlog())
		}
		if stats.InFlight > 0 {
			stats.BusyUntil = s.activity.BusyUntil(s.topic, number)
		}
		stats.setLag(end, stable)
		all = append(all, stats)
	}
	return all, errors.Join(errs...)
}

func (s *PartitionStats) setLag(end kadm.ListedOffset, stable kadm.ListedOffsets) {
	s.End = max(end.Offset, s.Handled) // more may have been read since the brokers answered
	s.Lag = s.End - s.Handled
	if at, ok := stable.Lookup(s.Topic, s.Partition); ok && at.Err == nil {
		s.BehindTransaction = min(max(end.Offset-at.Offset, 0), s.Lag)
	}
}
