package records

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/millrace-go/millrace/internal/format/debezium"
	"github.com/millrace-go/millrace/internal/transport/ask"
)

const (
	fetchWait  = 100 * time.Millisecond
	fetchBytes = 8 << 20
	// quiet is how long Read waits for a record before it checks whether only aborted records are left.
	quiet = 500 * time.Millisecond
	// probeBytes limits one fetch of that check.
	probeBytes = 64 << 10
)

// TopicError means that Kafka has refused to deliver a topic's records.
type TopicError struct {
	Topic string
	Err   error
}

func (e *TopicError) Error() string { return fmt.Sprintf("topic %s: %s", e.Topic, e.Err) }
func (e *TopicError) Unwrap() error { return e.Err }

// Reader reads the records that a consumer gets. It joins no group.
type Reader struct {
	Options  []kgo.Opt     // of the connection; they may also limit the size of a fetch
	Patience time.Duration // for which Kafka may deliver nothing; 0 = until the context ends
	Open     bool          // also read open transactions and the records behind them, as with Written
}

// Read calls visit for each record in the spans, in order for each partition. It returns the first error of visit, a *TopicError, or
// the error of ctx. Without Open, a span that ends after the stable offset makes Read wait for the transaction.
func (r Reader) Read(ctx context.Context, spans map[Partition]Span, visit func(*kgo.Record) error) error {
	from, unread := map[string]map[int32]kgo.Offset{}, maps.Clone(spans)
	maps.DeleteFunc(unread, func(_ Partition, span Span) bool { return span.First >= span.Below })
	if len(unread) == 0 {
		return nil
	}
	for p, span := range unread {
		if from[p.Topic] == nil {
			from[p.Topic] = map[int32]kgo.Offset{}
		}
		from[p.Topic][p.Number] = kgo.NewOffset().At(span.First)
	}
	view := Committed
	if r.Open {
		view = Written
	}
	client, err := kgo.NewClient(slices.Concat([]kgo.Opt{kgo.FetchMaxWait(fetchWait), kgo.FetchMaxBytes(fetchBytes)}, r.Options,
		view(kgo.ConsumePartitions(from), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart())))...)
	if err != nil {
		return err
	}
	defer client.Close()
	for heard := time.Now(); len(unread) > 0; {
		fetched, err := poll(ctx, client)
		if err != nil {
			return err
		}
		if len(fetched) == 0 {
			// The client repeats what has failed, so an error of the check matters only if the wait ends.
			if err := dropAborted(ctx, client, unread); len(unread) > 0 && r.Patience > 0 && time.Since(heard) > r.Patience {
				return errors.Join(fmt.Errorf("no record for %s: %w", r.Patience, context.DeadlineExceeded), err)
			}
			continue
		}
		for _, record := range fetched {
			if err := take(client, unread, record, visit); err != nil {
				return err
			}
		}
		heard = time.Now()
	}
	return nil
}

// poll returns the next records, or none after the time quiet.
func poll(ctx context.Context, client *kgo.Client) ([]*kgo.Record, error) {
	waiting, cancel := context.WithTimeout(ctx, quiet)
	defer cancel()
	fetches := client.PollFetches(waiting)
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	failures := fetches.Errors()
	if n := slices.IndexFunc(failures, func(f kgo.FetchError) bool { return f.Topic != "" }); n >= 0 {
		return nil, &TopicError{failures[n].Topic, failures[n].Err}
	}
	if err := fetches.Err(); err != nil && !errors.Is(err, waiting.Err()) {
		return nil, err
	}
	return fetches.Records(), nil
}

// take visits a record if it is wanted, and moves its partition's span past it.
func take(client *kgo.Client, unread map[Partition]Span, record *kgo.Record, visit func(*kgo.Record) error) error {
	p := Partition{record.Topic, record.Partition}
	span, open := unread[p]
	if !open || record.Offset < span.First {
		return nil
	}
	if unread[p] = (Span{record.Offset + 1, span.Below}); record.Offset+1 >= span.Below {
		delete(unread, p)
		client.PauseFetchPartitions(map[string][]int32{p.Topic: {p.Number}})
	}
	if record.Offset >= span.Below || record.Attrs.IsControl() {
		return nil
	}
	return visit(debezium.Restored(record))
}

// dropAborted removes the spans that have only aborted records left. The client drops such records without a sign, and their marker
// can lie behind another producer's open transaction. dropAborted stops at the first span that has more, because the client delivers that.
func dropAborted(ctx context.Context, client *kgo.Client, unread map[Partition]Span) error {
	for p, span := range unread {
		for span.First < span.Below {
			next, err := skipAborted(ctx, client, p, span.First)
			if err != nil || next == span.First {
				return err
			}
			span.First = next
			unread[p] = span
		}
		delete(unread, p)
	}
	return nil
}

// skipAborted fetches once. It returns the offset after the aborted records that begin at from, or from if there are none.
func skipAborted(ctx context.Context, client *kgo.Client, p Partition, from int64) (next int64, err error) {
	topics, err := ask.Kafka(client).ListTopics(ctx, p.Topic)
	partition, found := topics[p.Topic].Partitions[p.Number]
	if err != nil || !found || partition.Err != nil {
		return from, errors.Join(err, topics[p.Topic].Err, partition.Err)
	}
	wanted := kmsg.NewFetchRequestTopicPartition()
	wanted.Partition, wanted.FetchOffset, wanted.PartitionMaxBytes = p.Number, from, probeBytes
	request := kmsg.NewPtrFetchRequest()
	request.IsolationLevel = 1 // read committed
	request.Topics = []kmsg.FetchRequestTopic{{Topic: p.Topic, TopicID: topics[p.Topic].ID, Partitions: []kmsg.FetchRequestTopicPartition{wanted}}}
	response, err := request.RequestWith(ctx, client.Broker(int(partition.Leader)))
	if err != nil || len(response.Topics) == 0 || len(response.Topics[0].Partitions) == 0 {
		return from, err
	}
	fetched, next := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{
		KeepControlRecords: true, IsolationLevel: kgo.ReadCommitted(), Topic: p.Topic, Partition: p.Number, Offset: from,
	}, &response.Topics[0].Partitions[0], kgo.DefaultDecompressor(), nil)
	if fetched.Err != nil || len(fetched.Records) > 0 {
		return from, fetched.Err
	}
	return next, nil
}
