package adopt

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/cmd/app/internal/broker"
	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/internal/format/debezium"
)

const (
	// keySample is how many records of each partition are compared with --key.
	keySample = 20
	// readTimeout is how long a topic may deliver nothing before its end.
	readTimeout = 30 * time.Second
	// fetchBytes limits the compressed size of the records in memory.
	fetchBytes = 2 << 20
)

// bounds returns the first offset and the end of each of a topic's partitions.
func (j *job) bounds(ctx context.Context, topic string) (starts, ends kadm.ListedOffsets, err error) {
	starts, startsErr := j.admin.ListStartOffsets(ctx, topic)
	ends, err = j.admin.ListEndOffsets(ctx, topic)
	if err = errors.Join(startsErr, err, starts.Error(), ends.Error()); errors.Is(err, kerr.UnknownTopicOrPartition) {
		return nil, nil, fmt.Errorf("%w: Kafka has no topic %s", command.ErrNotFound, topic)
	} else if err != nil {
		return nil, nil, fmt.Errorf("ends of topic %s: %w", topic, err)
	}
	return starts, ends, nil
}

// read visits the records of a topic up to its present end. If first is not nil, it returns the offset at which to start.
func (j *job) read(ctx context.Context, topic string, first func(partition int32, end int64) int64, visit func(*kgo.Record) error) error {
	starts, ends, err := j.bounds(ctx, topic)
	if err != nil {
		return err
	}
	open, done, total := map[int32]kgo.Offset{}, 0, 0
	for n, end := range ends[topic] {
		from := starts[topic][n].Offset
		if first != nil {
			from = max(from, first(n, end.Offset))
		}
		if from < end.Offset {
			open[n] = kgo.NewOffset().At(from)
			total += int(end.Offset - from)
		}
	}
	if len(open) == 0 {
		return nil
	}
	// Control records are kept because a transaction marker may be the last record of a partition.
	client, err := broker.NewClient(j.connection, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: maps.Clone(open)}),
		kgo.KeepControlRecords(), kgo.FetchMaxBytes(fetchBytes), kgo.FetchMaxWait(100*time.Millisecond))
	if err != nil {
		return err
	}
	defer client.Close()
	for len(open) > 0 {
		waiting, cancel := context.WithTimeout(ctx, readTimeout)
		fetches := client.PollFetches(waiting)
		cancel()
		if err := fetches.Err(); err != nil {
			return fmt.Errorf("read topic %s, partitions %v: %w", topic, slices.Sorted(maps.Keys(open)), err)
		}
		for r := range fetches.RecordsAll() {
			end := ends[topic][r.Partition].Offset
			if r.Offset < end && !r.Attrs.IsControl() {
				done++
				if err := visit(debezium.Restored(r)); err != nil {
					return err
				}
			}
			if r.Offset >= end-1 {
				delete(open, r.Partition)
				client.PauseFetchPartitions(map[string][]int32{topic: {r.Partition}})
			}
		}
		j.app.Progress().At("reading "+topic, done, total)
	}
	return nil
}

// keysChange reports whether the sources would give a recent record another key than it has.
func (j *job) keysChange(ctx context.Context, topic string, sources []string) (changed bool, err error) {
	err = j.read(ctx, topic, func(_ int32, end int64) int64 { return end - keySample }, func(r *kgo.Record) error {
		key, found := keyOf(r, sources)
		changed = changed || r.Key != nil && (!found || key != string(r.Key))
		return nil
	})
	return changed, err
}

// keyOf does for a record what function_read.sql does for a row.
func keyOf(r *kgo.Record, sources []string) (key string, found bool) {
	for _, source := range sources {
		if text, fixed := strings.CutPrefix(source, "fixed:"); fixed {
			return text, true
		}
		if name, inPayload := strings.CutPrefix(source, "payload:"); inPayload {
			key, found = field(r.Value, name)
		} else {
			key, found = headers(r)[source]
		}
		if found {
			break
		}
	}
	return key, found
}

func field(payload []byte, name string) (text string, found bool) {
	var fields map[string]json.RawMessage
	if json.Unmarshal(payload, &fields) != nil || fields[name] == nil || string(fields[name]) == "null" {
		return "", false
	}
	if json.Unmarshal(fields[name], &text) != nil {
		text = string(fields[name])
	}
	return text, true
}

func headers(r *kgo.Record) map[string]string {
	all := make(map[string]string, len(r.Headers))
	for _, h := range r.Headers {
		all[h.Key] = string(h.Value)
	}
	return all
}
