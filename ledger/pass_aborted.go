package ledger

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/transport/ask"
	"github.com/millrace-go/millrace/internal/transport/records"
)

// markAborted marks the records of a page that no consumer gets. A run reads past open transactions, or the events behind one would look
// missing. Such a reader also gets aborted records, so markAborted reads the page's finished transactions again, as a consumer does.
func (r *run) markAborted(ctx context.Context, page []record) error {
	spans, topics := map[records.Partition]records.Span{}, map[string]bool{}
	for _, rec := range page {
		if rec.transactional {
			span, begun := spans[rec.partition()]
			if !begun {
				span.First = rec.offset
			}
			spans[rec.partition()], topics[rec.in.Topic] = records.Span{First: span.First, Below: rec.offset + 1}, true
		}
	}
	if len(spans) == 0 {
		return nil
	}
	client, err := r.config.Connection.NewClient(r.logger)
	if err != nil {
		return err
	}
	defer client.Close()
	stable, err := ask.Kafka(client).ListStableOffsets(ctx, slices.Collect(maps.Keys(topics))...)
	if err == nil {
		err = stable.Error()
	}
	if err != nil {
		return fmt.Errorf("stable offsets: %w", err)
	}
	delivered := map[records.Partition]map[int64]bool{}
	for p, span := range spans {
		spans[p], delivered[p] = records.Span{First: span.First, Below: min(span.Below, stable[p.Topic][p.Number].Offset)}, map[int64]bool{}
	}
	reader := records.Reader{Options: append(r.config.Connection.Options(r.logger), kgo.FetchMaxBytes(fetchBytes)), Patience: r.config.ReadTimeout}
	err = reader.Read(ctx, spans, func(k *kgo.Record) error {
		delivered[records.Partition{Topic: k.Topic, Number: k.Partition}][k.Offset] = true
		return nil
	})
	if err != nil {
		return fmt.Errorf("read the committed records: %w", err)
	}
	for i, rec := range page {
		page[i].aborted = rec.transactional && rec.offset < spans[rec.partition()].Below && !delivered[rec.partition()][rec.offset]
	}
	return nil
}

func (rec record) partition() records.Partition {
	return records.Partition{Topic: rec.in.Topic, Number: rec.in.Partition}
}

// withoutAborted returns a copy of the page without its aborted records.
func withoutAborted(page []record) []record {
	return slices.DeleteFunc(slices.Clone(page), func(rec record) bool { return rec.aborted })
}
