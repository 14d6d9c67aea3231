package kafka

import (
	"context"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// producer is a send queue's identity at the broker. The broker writes one batch for each (id, epoch, sequence), however often
// the batch arrives. The zero value has no id yet.
type producer struct {
	known    bool
	id       int64
	epoch    int16
	sequence int32
}

// advance moves the sequence past n acknowledged records.
func (p *producer) advance(n int) {
	if int(p.sequence) > math.MaxInt32-n {
		*p = producer{}
		return
	}
	p.sequence += int32(n) //nolint:gosec // checked above
}

// abandon gives up a batch that may still reach the broker. Once the broker has seen the higher epoch, it refuses that batch, so
// the batch cannot be written after its successors.
func (p *producer) abandon() {
	if p.epoch == math.MaxInt16 {
		*p = producer{}
		return
	}
	p.epoch++
	p.sequence = 0
}

// producerIDs lets the send queues of one courier share a producer id, so that a start costs one request for each broker.
//
// Apache Kafka (ProducerAppendInfo) and Redpanda (rm_stm) keep the epoch and sequence of an id separately for each partition.
// Kafka's Java client depends on that too: a partition with batches in flight keeps its epoch while the others use the next.
//
// The embedded broker keeps one epoch for all partitions. After one queue has raised that epoch, the others are refused once and
// take another id.
type producerIDs struct {
	turn     chan struct{} // a token that guards the other fields
	current  producer
	given    map[topicPartition]bool
	failure  error
	failedAt time.Time
}

type topicPartition struct {
	topic     string
	partition int32
}

// take returns an id that the partition has never had. With an id that it had before, the broker would drop its batches as
// duplicates. take asks the leader, so that another broker that is silent causes no delay.
func (ids *producerIDs) take(ctx context.Context, leader *kgo.Broker, user topicPartition) (producer, error) {
	since := time.Now()
	select {
	case ids.turn <- struct{}{}:
		defer func() { <-ids.turn }()
	case <-ctx.Done():
		return producer{}, ctx.Err()
	}
	if !ids.current.known || ids.given[user] {
		if ids.failedAt.After(since) { // the queues must not wait for a silent broker one after another
			return producer{}, ids.failure
		}
		response, err := kmsg.NewPtrInitProducerIDRequest().RequestWith(ctx, leader)
		if err == nil {
			err = kerr.ErrorForCode(response.ErrorCode)
		}
		if err != nil {
			if ctx.Err() == nil {
				ids.failure, ids.failedAt = err, time.Now()
			}
			return producer{}, err
		}
		ids.current = producer{known: true, id: response.ProducerID, epoch: response.ProducerEpoch}
		ids.given = map[topicPartition]bool{}
	}
	ids.given[user] = true
	return ids.current, nil
}
