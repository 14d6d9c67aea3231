package producer

// This file has the client's side of Kafka's idempotent producer. Each batch carries a producer id, an epoch and a sequence number. The
// broker uses them to recognise a batch that is sent twice, so a retry writes no duplicate.

import (
	"context"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// identity is the producer id, epoch and next sequence number of one partition's send queue. The broker writes one batch for each (id,
// epoch, sequence), however often the batch arrives. The zero value has no id yet.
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

// abandon gives up a batch that may still reach the broker. It raises the epoch for the following batches. Once the broker has seen the
// higher epoch, it refuses the abandoned batch, so that batch cannot be written after its successors.
func (i *identity) abandon() {
	if i.epoch == math.MaxInt16 {
		*i = identity{}
		return
	}
	i.epoch++
	i.sequence = 0
}

// producerIDs lets the partitions that are sent over one connection share a producer id. So a starting producer asks each broker for an
// id once, instead of once for each partition.
//
// Sharing is safe, because Apache Kafka (ProducerAppendInfo) and Redpanda (rm_stm) keep the epoch and sequence of an id separately for
// each partition. Kafka's Java client depends on that too: a partition with batches in flight keeps its epoch while the others use the
// next.
//
// Millrace's built-in broker for tests and development keeps one epoch for all partitions. After one queue has raised that epoch, the
// others are refused once and take another id.
type producerIDs struct {
	lock     chan struct{} // guards the other fields; a channel, so that a context can cancel the wait for it
	current  identity
	given    map[topicPartition]bool // the partitions that have got the id in current
	failure  error
	failedAt time.Time
}

type topicPartition struct {
	topic     string
	partition int32
}

// take returns a producer id for a partition. Usually this is the shared id. If the partition has used the shared id before, take gets a
// new one: the partition's sequence restarts at 0, so under the old id the broker would drop new batches as duplicates. take asks the
// partition's leader for the new id, so that a failure of another broker causes no delay.
func (ids *producerIDs) take(ctx context.Context, leader *kgo.Broker, user topicPartition) (identity, error) {
	since := time.Now()
	select {
	case ids.lock <- struct{}{}:
		defer func() { <-ids.lock }()
	case <-ctx.Done():
		return identity{}, ctx.Err()
	}
	if !ids.current.known || ids.given[user] {
		if ids.failedAt.After(since) { // a request failed while this call waited for the lock: share its error instead of waiting again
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
