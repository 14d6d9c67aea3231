package uncompared

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/transport/ask"
	"github.com/millrace-go/millrace/internal/transport/records"
)

const (
	maxTail     = 1000 // offsets of one partition
	tailTimeout = 30 * time.Second
	clockSkew   = time.Minute // between a producer and the database
)

// tail is the part of a topic that a group has not committed. Another publisher's receipts have no offsets, so only the ids of these
// records tell an unread event from a passed one.
type tail struct {
	commits []int64 // by partition; 0 = none
	ids     []string
	until   time.Time // ids has each uncommitted event that was sent before this time
}

// readTail reads the first uncommitted records of each partition. It opens a client with the options of model.
func readTail(ctx context.Context, model *kgo.Client, topic string, commits map[int32]kadm.OffsetResponse, now time.Time) (tail, error) {
	ctx, cancel := context.WithTimeout(ctx, tailTimeout)
	defer cancel()
	starts, startErr := ask.Kafka(model).ListStartOffsets(ctx, topic)
	ends, endErr := ask.Kafka(model).ListEndOffsets(ctx, topic)
	if err := cmp.Or(startErr, endErr, starts.Error(), ends.Error()); err != nil {
		return tail{}, err
	}
	t := tail{until: now}
	from, last := map[int32]kgo.Offset{}, map[int32]int64{}
	for p := range int32(len(ends[topic])) {
		t.commits = append(t.commits, commits[p].At)
		if first, end := max(commits[p].At, starts[topic][p].Offset), ends[topic][p].Offset; first < end {
			from[p], last[p] = kgo.NewOffset().At(first), min(first+maxTail, end)-1
		}
	}
	if len(last) == 0 {
		return t, nil
	}
	// An event behind an open transaction is unread too.
	options := records.Written(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: from}))
	client, err := kgo.NewClient(slices.Concat(model.Opts(), options)...)
	if err != nil {
		return tail{}, err
	}
	defer client.Close()
	for len(last) > 0 {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return tail{}, err
		}
		fetches.EachRecord(func(r *kgo.Record) {
			final, open := last[r.Partition]
			if !open {
				return
			}
			t.note(r)
			if r.Offset >= final {
				delete(last, r.Partition)
				client.PauseFetchPartitions(map[string][]int32{topic: {r.Partition}})
				if r.Offset+1 < ends[topic][r.Partition].Offset {
					t.endBefore(r)
				}
			}
		})
	}
	return t, nil
}

func (t *tail) note(r *kgo.Record) {
	for _, h := range r.Headers {
		if h.Key == event.IDKey && naming.ValidateID(string(h.Value)) == nil {
			t.ids = append(t.ids, string(h.Value))
			return
		}
	}
	if !r.Attrs.IsControl() { // a marshaler may keep the id elsewhere
		t.endBefore(r)
	}
}

// endBefore says that ids can lack this record or later ones.
func (t *tail) endBefore(r *kgo.Record) {
	if sure := r.Timestamp.Add(-clockSkew); sure.Before(t.until) {
		t.until = sure
	}
}
