package inspection

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/transport/ask"
	"github.com/millrace-go/millrace/internal/transport/records"
)

// untilMargin is how many offsets after the end of a period are read too, because timestamps grow only roughly with offsets.
const untilMargin = 10_000

// Spans returns the offsets that hold a period's records, for each partition that has any. Each ends at its stable offset or
// before. A zero time is no limit. Spans leaves out a topic that does not exist. refused has the reason for each topic
// that Kafka does not describe.
func Spans(ctx context.Context, options []kgo.Opt, topics []string, since, until time.Time) (spans map[records.Partition]records.Span, refused map[string]error, err error) {
	client, err := kgo.NewClient(options...)
	if err != nil {
		return nil, nil, err
	}
	defer client.Close()
	if err := ask.Ping(ctx, client); err != nil {
		return nil, nil, err
	}
	spans, refused = map[records.Partition]records.Span{}, map[string]error{}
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

func addSpans(ctx context.Context, admin *ask.Admin, spans map[records.Partition]records.Span, topic string, since, until time.Time) error {
	ends, err := admin.ListStableOffsets(ctx, topic)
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
		if span := (records.Span{First: starts[topic][n].Offset, Below: min(end.Offset, later[topic][n].Offset+untilMargin)}); span.First < span.Below {
			spans[records.Partition{Topic: topic, Number: n}] = span
		}
	}
	return nil
}
