package kafka

import (
	"context"
	"iter"
	"slices"

	"github.com/ThreeDotsLabs/watermill"
	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/internal/transport/keyqueue"
)

// assignment is Kafka's side of a keyqueue.Partition, from its first record to its revocation or loss.
type assignment struct {
	subscription *groupSubscription
	number       int32
	stored       *storedOffset // nil without an OffsetStore
}

func (s *groupSubscription) newPartition(ctx context.Context, number int32) *keyqueue.Partition {
	return s.workers.NewPartition(ctx, number, assignment{s, number, s.stored.of(number)})
}

func (a assignment) Decode(ctx context.Context, content any) (*message.Message, event.Delivery) {
	record := content.(*kgo.Record)
	msg, d := decode(a.subscription.config.Unmarshaler, record, a.subscription.noTransaction, func(err error) {
		if _, logged := a.subscription.unsteady.LoadOrStore(err, true); !logged {
			a.subscription.logger.Error(unsteadyLine, err,
				watermill.LogFields{"topic": record.Topic, "partition": record.Partition, "offset": record.Offset})
		}
	})
	ctx = header.WithRemainder(ctx, header.Remainder{
		Source: sourceOf(a.subscription.config.Unmarshaler, record, d),
		Others: otherHeaders(record, msg.Metadata, d.Undecodable != nil),
	})
	msg.SetContext(transport.WithDelivery(ctx, d))
	return msg, d
}

func (assignment) Peek(content any) transport.Waiting {
	record := content.(*kgo.Record)
	var uuid []byte
	for _, h := range slices.Backward(record.Headers) {
		if h.Key == event.IDKey && len(h.Value) > 0 {
			return transport.Waiting{ID: string(h.Value), Key: record.Key}
		}
		if h.Key == wkafka.UUIDHeaderKey && uuid == nil {
			uuid = h.Value
		}
	}
	d := event.Delivery{Topic: record.Topic, Partition: record.Partition, Offset: record.Offset, Timestamp: record.Timestamp}
	return transport.Waiting{ID: header.DeriveID(d, record.Value), Key: record.Key, UUID: string(uuid), Offset: record.Offset}
}

// Passed marks the records for the next commit.
func (a assignment) Passed(last keyqueue.Position) {
	next := kgo.EpochOffset{Epoch: last.Epoch, Offset: last.Offset + 1}
	if a.stored != nil {
		a.stored.next.Store(next.Offset)
	}
	a.subscription.client.MarkCommitOffsets(map[string]map[int32]kgo.EpochOffset{a.subscription.topic: {a.number: next}})
}

func forQueues(records []*kgo.Record) iter.Seq[keyqueue.Record] {
	return func(yield func(keyqueue.Record) bool) {
		for _, record := range records {
			r := keyqueue.Record{Offset: record.Offset, Epoch: record.LeaderEpoch}
			if !record.Attrs.IsControl() {
				r.Content, r.Key, r.Size, r.Time = record, record.Key, size(record), record.Timestamp
			}
			if !yield(r) {
				return
			}
		}
	}
}

// size returns the bytes of a record that count towards MaxInFlightBytes.
func size(record *kgo.Record) int64 {
	n := len(record.Key) + len(record.Value)
	for _, header := range record.Headers {
		n += len(header.Key) + len(header.Value)
	}
	return int64(n)
}

// add adds the records in memory. If there are none, Handled stays at the read offset.
func (s *PartitionStats) add(b keyqueue.Backlog) {
	s.InFlight, s.InFlightBytes, s.OldestUnfinished = b.Records, b.Bytes, b.Age
	if b.Records > 0 {
		s.Handled = b.First
	}
}
