// Package records reads Kafka topics backwards, in steps, for a search. It joins no group, and sees only committed records.
package records

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/format/debezium"
	"github.com/millrace-go/millrace/internal/transport/ask"
	"github.com/millrace-go/millrace/kafka"
)

// untilMargin is how many offsets after the end of a period are read too, because timestamps grow only roughly with offsets.
const untilMargin = 10_000

// Partition names one partition.
type Partition struct {
	Topic  string
	Number int32
}

// Span is the offsets from First to before Below.
type Span struct{ First, Below int64 }

// Spans returns the offsets that hold a period's records, for each partition that has any. A zero time is no limit. It leaves out a
// topic that does not exist. refused has the reason for each topic that Kafka does not describe.
func Spans(ctx context.Context, c kafka.Connection, topics []string, since, until time.Time) (spans map[Partition]Span, refused map[string]error, err error) {
	client, err := c.NewClient(nil)
	if err != nil {
		return nil, nil, err
	}
	defer client.Close()
	if err := ask.Ping(ctx, client); err != nil {
		return nil, nil, err
	}
	spans, refused = map[Partition]Span{}, map[string]error{}
	for _, topic := range topics {
		switch err := addSpans(ctx, ask.Kafka(client), spans, topic, since, until); {
		case ctx.Err() != nil:
			return nil, nil, ctx.Err()
		case err != nil && !errors.Is(err, kerr.UnknownTopicOrPartition):
			refused[topic] = err
		}
	}
	return spans, refused, nil
}

func addSpans(ctx context.Context, admin *ask.Admin, spans map[Partition]Span, topic string, since, until time.Time) error {
	ends, err := admin.ListCommittedOffsets(ctx, topic)
	if err := cmp.Or(err, ends.Error()); err != nil {
		return err
	}
	starts, err := admin.ListStartOffsets(ctx, topic)
	if err == nil && since.UnixMilli() > 0 {
		starts, err = admin.ListOffsetsAfterMilli(ctx, since.UnixMilli(), topic)
	}
	if err := cmp.Or(err, starts.Error()); err != nil {
		return err
	}
	later := ends
	if !until.IsZero() {
		later, err = admin.ListOffsetsAfterMilli(ctx, max(until.UnixMilli(), 0), topic)
	}
	if err := cmp.Or(err, later.Error()); err != nil {
		return err
	}
	for n, end := range ends[topic] {
		if span := (Span{starts[topic][n].Offset, min(end.Offset, later[topic][n].Offset+untilMargin)}); span.First < span.Below {
			spans[Partition{topic, n}] = span
		}
	}
	return nil
}

// TopicError means that Kafka has refused to deliver a topic's records.
type TopicError struct {
	Topic string
	Err   error
}

func (e *TopicError) Error() string { return fmt.Sprintf("topic %s: %s", e.Topic, e.Err) }
func (e *TopicError) Unwrap() error { return e.Err }

// Read calls visit for each record in the spans, in order for each partition. It returns an error if ctx ends first.
func Read(ctx context.Context, c kafka.Connection, spans map[Partition]Span, visit func(*kgo.Record)) error {
	from, open := map[string]map[int32]kgo.Offset{}, map[Partition]bool{}
	for p, span := range spans {
		if from[p.Topic] == nil {
			from[p.Topic] = map[int32]kgo.Offset{}
		}
		from[p.Topic][p.Number], open[p] = kgo.NewOffset().At(span.First), true
	}
	// A transaction's marker may be the only record that shows that a span's end has been passed.
	client, err := c.NewClient(nil, kgo.ConsumePartitions(from), kgo.KeepControlRecords(), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.FetchMaxWait(100*time.Millisecond), kgo.FetchMaxBytes(8<<20))
	if err != nil {
		return err
	}
	defer client.Close()
	for len(open) > 0 {
		fetches := client.PollFetches(ctx)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		failures := fetches.Errors()
		if n := slices.IndexFunc(failures, func(f kgo.FetchError) bool { return f.Topic != "" }); n >= 0 {
			return &TopicError{failures[n].Topic, failures[n].Err}
		}
		if err := fetches.Err(); err != nil {
			return err
		}
		for r := range fetches.RecordsAll() {
			p := Partition{r.Topic, r.Partition}
			if !open[p] {
				continue
			}
			if r.Offset >= spans[p].First && r.Offset < spans[p].Below && !r.Attrs.IsControl() {
				visit(debezium.Restored(r))
			}
			if r.Offset >= spans[p].Below-1 {
				delete(open, p)
				client.PauseFetchPartitions(map[string][]int32{p.Topic: {p.Number}})
			}
		}
	}
	return nil
}
