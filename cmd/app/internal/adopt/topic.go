package adopt

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/cmd/app/internal/broker"
	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/internal/transport/records"
)

const (
	// keySample is how many records of each partition are compared with --key.
	keySample = 20
	// readTimeout is how long a topic may deliver nothing before its end.
	readTimeout = 30 * time.Second
	// fetchBytes limits the compressed size of the records in memory.
	fetchBytes = 2 << 20
	// progressStep is how many records are read between two reports of progress.
	progressStep = 1000
)

// bounds returns the first offset and the high watermark of each of a topic's partitions.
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

// read visits the records that a consumer can get of a topic at present. If first is not nil, it returns the offset at which to start.
// read returns the stable offset of each partition that has an open transaction.
func (j *job) read(
	ctx context.Context, topic string, first func(partition int32, end int64) int64, visit func(*kgo.Record) error,
) (open map[int32]int64, err error) {
	starts, ends, err := j.bounds(ctx, topic)
	if err != nil {
		return nil, err
	}
	stable, err := j.admin.ListStableOffsets(ctx, topic)
	if err = errors.Join(err, stable.Error()); err != nil {
		return nil, fmt.Errorf("stable offsets of topic %s: %w", topic, err)
	}
	open = map[int32]int64{}
	spans, done, total := map[records.Partition]records.Span{}, 0, 0
	for n, end := range ends[topic] {
		span := records.Span{First: starts[topic][n].Offset, Below: min(end.Offset, stable[topic][n].Offset)}
		if span.Below < end.Offset {
			open[n] = span.Below
		}
		if first != nil {
			span.First = max(span.First, first(n, span.Below))
		}
		spans[records.Partition{Topic: topic, Number: n}] = span
		total += int(max(span.Below-span.First, 0))
	}
	reader := records.Reader{Options: append(broker.Options(j.connection), kgo.FetchMaxBytes(fetchBytes)), Patience: readTimeout}
	err = reader.Read(ctx, spans, func(r *kgo.Record) error {
		if done++; done%progressStep == 0 || done == total {
			j.app.Progress().At("reading "+topic, done, total)
		}
		return visit(r)
	})
	if err != nil {
		return nil, fmt.Errorf("read topic %s: %w", topic, err)
	}
	return open, nil
}

// keysChange reports whether the sources would give a recent record another key than it has.
func (j *job) keysChange(ctx context.Context, topic string, sources []string) (changed bool, err error) {
	_, err = j.read(ctx, topic, func(_ int32, end int64) int64 { return end - keySample }, func(r *kgo.Record) error {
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
