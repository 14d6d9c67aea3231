package producer

import (
	"context"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// identity is how the broker knows a send queue. The broker writes one batch for each (id, epoch, sequence), however often
// the batch arrives. The zero value has no id yet.
type identity struct {
	known    bool
	id       int64
	epoch    int16
	sequence int32
}

// advance moves the sequence past n acknowledged records.
func (i *identity) advance(n int) {
	if int(i.sequence) > math.MaxInt32-n {
		*i = identity{}
		return
	}
	i.sequence += int32(n) //nolint:gosec // checked above
}

// abandon gives up a batch that may still reach the broker. Once the broker has seen the higher epoch, it refuses that batch, so
// the batch cannot be written after its successors.
func (i *identity) abandon() {
	if i.epoch == math.MaxInt16 {
		*i = identity{}
		return
	}
	i.epoch++
	i.sequence = 0
}

// producerIDs lets the send queues of one broker sender share a producer id, so that a start costs one request for each broker.
//
// Apache Kafka (ProducerAppendInfo) and Redpanda (rm_stm) keep the epoch and sequence of an id separately for each partition.
// Kafka's Java client depends on that too: a partition with batches in flight keeps its epoch while the others use the next.
//
// The embedded broker keeps one epoch for all partitions. After one queue has raised that epoch, the others are refused once and
// take another id.
type producerIDs struct {
	lock     chan struct{} // a token that guards the other fields
	current  identity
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
func (ids *producerIDs) take(ctx context.Context, leader *kgo.Broker, user topicPartition) (identity, error) {
	since := time.Now()
	select {
	case ids.lock <- struct{}{}:
		defer func() { <-ids.lock }()
	case <-ctx.Done():
		return identity{}, ctx.Err()
	}
	if !ids.current.known || ids.given[user] {
		if ids.failedAt.After(since) { // the queues must not wait for a silent broker one after another
			return identity{}, ids.failure
		}
		response, err := kmsg.NewPtrInitProducerIDRequest().RequestWith(ctx, leader)
		if err == nil {
			err = kerr.ErrorForCode(response.ErrorCode)
		}
		if err != nil {
			if ctx.Err() == nil {
				ids.failure, ids.failedAt = err, time.Now()
			}
			return identity{}, err
		}
		ids.current = identity{known: true, id: response.ProducerID, epoch: response.ProducerEpoch}
		ids.given = map[topicPartition]bool{}
	}
	ids.given[user] = true
	return ids.current, nil
}
