package topicinfo

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/transport/ask"
)

// UnreadSince returns the second in which a topic got the oldest record from the offsets in next on. It returns the zero time if
// there is no such record. It searches with ListOffsets, because a cleaner may lack the privilege to read records.
func UnreadSince(ctx context.Context, client *kgo.Client, topic string, next map[int32]int64) (time.Time, error) {
	admin := ask.Kafka(client)
	unread, err := firstUnread(ctx, admin, topic, next)
	if err != nil || len(unread) == 0 {
		return time.Time{}, err
	}
	// All records before the second low are read. Most consumers are only moments behind, so the steps begin small.
	low, high := int64(0), time.Now().Unix()+1
	for step := int64(2); high-low > 1; step = min(4*step, high) {
		second := max(high-step, (low+high)/2)
		later, err := byPartition(admin.ListOffsetsAfterMilli(ctx, second*1000, topic))
		if err != nil {
			return time.Time{}, fmt.Errorf("offsets by time: %w", err)
		}
		if reaches(unread, later) {
			low = second
		} else {
			high = second
		}
	}
	return time.Unix(low, 0), nil
}

// firstUnread returns the first unread offset of each partition that has one.
func firstUnread(ctx context.Context, admin *ask.Admin, topic string, next map[int32]int64) (map[int32]int64, error) {
	starts, err := byPartition(admin.ListStartOffsets(ctx, topic))
	if err != nil {
		return nil, fmt.Errorf("first offsets: %w", err)
	}
	ends, err := byPartition(admin.ListEndOffsets(ctx, topic))
	if err != nil {
		return nil, fmt.Errorf("end offsets: %w", err)
	}
	unread := map[int32]int64{}
	for partition, end := range ends {
		first := starts[partition]
		if next[partition] <= end { // a commit past the end is about records that the topic has lost
			first = max(first, next[partition])
		}
		if first < end {
			unread[partition] = first
		}
	}
	return unread, nil
}

func reaches(offsets, goals map[int32]int64) bool {
	for partition, offset := range offsets {
		if offset < goals[partition] {
			return false
		}
	}
	return true
}

// byPartition converts the offsets of one topic. A topic that does not exist has none.
func byPartition(listed kadm.ListedOffsets, err error) (map[int32]int64, error) {
	offsets := map[int32]int64{}
	listed.Each(func(o kadm.ListedOffset) {
		if o.Err == nil {
			offsets[o.Partition] = o.Offset
		} else if err == nil && !errors.Is(o.Err, kerr.UnknownTopicOrPartition) {
			err = fmt.Errorf("partition %d: %w", o.Partition, o.Err)
		}
	})
	return offsets, err
}
