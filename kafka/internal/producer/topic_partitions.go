package producer

// This file assigns the messages of a topic to partitions, and keeps the topic's metadata up to date. Begin with submit.
//
// Two rules protect the order of a key. First, a new partition count moves keys to other partitions, so it is used only after
// Config.CheckPartitions, if set, has confirmed it. Second, when a message fails, the barrier blocks the rest of its series: the later
// messages of the same Publish call, or of the same generation of Produce calls (block_after_refusal.go).

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/process/guard"
	"github.com/millrace-go/millrace/internal/transport"
)

// destination is the producer's state for one topic: its partitions, their leaders and their send queues.
type destination struct {
	producer *Producer
	topic    string
	loading  chan struct{} // a lock that allows one metadata request at a time

	mu         sync.Mutex
	id         [16]byte
	leaders    []int32 // broker ids by partition; negative while there is none
	loaded     time.Time
	count      int32 // partitions that messages are spread over; 0 until known and confirmed by CheckPartitions
	refreshing bool
	slowAt     map[int32]time.Time // by broker id: when a batch of this topic last timed out there; see firstTier

	resolving bool    // a goroutine is asking for the partition count
	waiting   []item  // the messages that wait until the partition count is known
	barrier   barrier // blocks the rest of a series in all partitions; each sendQueue has another for its own partition
	queues    map[int32]*sendQueue

	// The method place uses these two fields to notice that the partition count has changed between two calls of Produce.
	placedOver int32  // the partition count that was used for the latest messages of Produce
	placedIn   series // the series of those messages
}

// submit puts the items into the send queues of their partitions. If the partition count is not known yet, the items wait while a
// goroutine asks for it. submit itself never waits for a broker.
func (d *destination) submit(items []item) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if n := transport.Partitions(items[0].record.Context); n != 0 && n != d.count && d.producer.config.CheckPartitions != nil {
		d.count = 0 // an operator has confirmed another count, so the known one must not be used without a check
	}
	if d.count == 0 || d.resolving {
		d.waiting = append(d.waiting, items...)
		if !d.resolving {
			d.resolving = true
			d.producer.resolving.Add(1)
			d.producer.start(d.resolve)
		}
		return
	}
	if !d.refreshing && time.Since(d.loaded) > d.producer.config.MetadataMaxAge {
		d.refreshing = true
		d.producer.resolving.Add(1)
		d.producer.start(d.refresh)
	}
	d.place(items)
}

// resolve asks for the partition count and then queues the waiting messages. If it gets no count, it refuses them.
func (d *destination) resolve(ctx context.Context) {
	defer d.producer.resolving.Done()
	for {
		d.producer.sends.begin(d, d.topic)
		_, err := d.partitions(ctx)
		d.producer.sends.end(d, err)
		d.mu.Lock()
		if err == nil && d.count == 0 { // the count was reset meanwhile, so ask again
			d.mu.Unlock()
			continue
		}
		waiting := d.waiting
		d.waiting = nil
		if err == nil {
			d.place(waiting)
			d.resolving = false
			d.mu.Unlock()
			return
		}
		errs := d.refusals(waiting, err)
		d.mu.Unlock()
		for i, it := range waiting {
			it.refuse(errs[i])
		}
		d.mu.Lock()
		d.resolving = len(d.waiting) > 0
		more := d.resolving
		d.mu.Unlock()
		if !more {
			return
		}
	}
}

// refusals returns the error for each waiting message after the topic's lookup has failed. It also blocks each message's series.
// Otherwise later messages would overtake the failed ones once the topic is found.
func (d *destination) refusals(items []item, err error) []error {
	errs := make([]error, len(items))
	for i, it := range items {
		errs[i] = err
		if d.barrier.refuses(it.series) {
			errs[i] = fmt.Errorf("%w: %w", event.ErrNotAttempted, err)
		}
		d.barrier.fail(it.series)
	}
	return errs
}

// refresh reloads the topic's metadata to find added partitions.
func (d *destination) refresh(ctx context.Context) {
	defer d.producer.resolving.Done()
	ctx, cancel := context.WithTimeout(ctx, d.producer.config.DeliveryTimeout)
	defer cancel()
	err := d.load(ctx)
	d.mu.Lock()
	d.refreshing = false
	d.loaded = time.Now() // also after an error: the next attempt is due after MetadataMaxAge
	d.mu.Unlock()
	if err != nil {
		d.producer.logger.Debug("Topic metadata not refreshed", watermill.LogFields{"topic": d.topic, "error": err.Error()})
	}
}

// place puts each message into the send queue of its partition. The caller holds the mutex, so the messages of one call stay
// together.
func (d *destination) place(items []item) {
	if last := items[len(items)-1].series; last.call == 0 && d.producer.config.CheckPartitions != nil {
		if d.placedOver != 0 && d.placedOver != d.count {
			d.barrier.fail(d.placedIn) // the count has changed, and a key's earlier message may still wait, or fail, in its old partition
		}
		d.placedOver, d.placedIn = d.count, last
	}
	byPartition := make([][]item, d.count)
	for _, it := range items {
		if d.barrier.refuses(it.series) && it.err == nil {
			it.err = errBehind
		}
		if it.unkeyed { // it has failed and its partition is unknown, so block its series in all partitions
			d.barrier.fail(it.series)
		}
		n := d.producer.config.Partition(it.record, it.eventID, int(d.count))
		if byPartition[n] == nil {
			byPartition[n] = make([]item, 0, 2*len(items)/int(d.count)+1) // grows where keys are uneven
		}
		byPartition[n] = append(byPartition[n], it)
	}
	for n, of := range byPartition {
		if len(of) > 0 {
			d.sendQueue(int32(n)).push(of)
		}
	}
}

func (d *destination) sendQueue(partition int32) *sendQueue {
	q, ok := d.queues[partition]
	if !ok {
		q = newSendQueue(d, partition)
		d.queues[partition] = q
		d.producer.sending.Add(1)
		d.producer.start(q.run)
	}
	return q
}

func (d *destination) closeQueues() {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, q := range d.queues {
		q.close()
	}
}

// partitions returns the partition count. It asks the cluster if the count is unknown or unconfirmed.
func (d *destination) partitions(ctx context.Context) (int32, error) {
	ctx, cancel := context.WithTimeout(ctx, d.producer.config.DeliveryTimeout)
	defer cancel()
	for {
		d.mu.Lock()
		count := d.count
		d.mu.Unlock()
		if count > 0 {
			return count, nil
		}
		if transport.IsOnlyLook(ctx) { // the caller only tests whether the broker answers, so the count must not be confirmed
			answer, err := d.metadata(ctx)
			return int32(len(answer.Partitions)), err //nolint:gosec // Kafka counts in int32
		}
		if err := d.load(ctx); err != nil {
			return 0, err
		}
	}
}

// leader returns the broker that leads a partition, and the topic's id. It waits while the partition has no leader.
func (d *destination) leader(ctx context.Context, partition int32) (broker int32, id [16]byte, err error) {
	if broker, id, err = d.knownLeader(partition); err == nil {
		return broker, id, nil
	}
	d.mu.Lock()
	waiter := d.queues[partition]
	d.mu.Unlock()
	err = backoff.Retry(ctx, func() (bool, error) {
		if err := d.load(ctx); err != nil {
			return false, err
		}
		var err error
		broker, id, err = d.knownLeader(partition)
		d.producer.sends.explain(waiter, err)
		return !errors.Is(err, ErrUnknownTopic), err
	})
	return broker, id, err
}

func (d *destination) knownLeader(partition int32) (broker int32, id [16]byte, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case int(partition) >= len(d.leaders):
		return 0, id, fmt.Errorf("%w: %s has no partition %d", ErrUnknownTopic, d.topic, partition)
	case d.leaders[partition] < 0:
		return 0, id, fmt.Errorf("partition %d has no leader: %w", partition, kerr.LeaderNotAvailable)
	}
	return d.leaders[partition], d.id, nil
}

// forgetLeader makes the next batch look up the leader first. A silent leader may have been replaced, and the batch that timed
// out had no time left to ask.
func (d *destination) forgetLeader(partition int32) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if int(partition) < len(d.leaders) {
		d.leaders[partition] = -1
	}
}

// firstTier chooses the connection on which a batch for the broker is tried first (see tierTimeouts). After a recent timeout, the whole
// topic skips the fastest connection, because its partitions probably share the slow replica.
func (d *destination) firstTier(broker int32) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	if at, ok := d.slowAt[broker]; ok && time.Since(at) < slowMemory {
		return 1
	}
	return 0
}

func (d *destination) markSlow(broker int32) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.slowAt == nil {
		d.slowAt = map[int32]time.Time{}
	}
	d.slowAt[broker] = time.Now()
}

// load requests the topic's metadata until the cluster answers. Concurrent callers share one answer.
func (d *destination) load(ctx context.Context) error {
	since := time.Now()
	select {
	case d.loading <- struct{}{}:
		defer func() { <-d.loading }()
	case <-ctx.Done():
		return ctx.Err()
	}
	d.mu.Lock()
	fresh := d.count > 0 && d.loaded.After(since)
	d.mu.Unlock()
	if fresh {
		return nil
	}
	answer, err := d.metadata(ctx)
	if err != nil {
		return err
	}
	return d.adopt(answer)
}

func (d *destination) metadata(ctx context.Context) (answer kmsg.MetadataResponseTopic, err error) {
	err = backoff.Retry(ctx, func() (again bool, err error) {
		answer, again, err = d.ask(ctx)
		d.producer.sends.explain(d, err)
		return again, err
	})
	return answer, err
}

// ask requests the topic's metadata once. again says whether a retry can help.
func (d *destination) ask(ctx context.Context) (answer kmsg.MetadataResponseTopic, again bool, err error) {
	if err := naming.ValidateTopic(d.topic); err != nil {
		return answer, false, event.Permanent(err)
	}
	create := d.producer.config.AllowAutoTopicCreation
	if answer, err = d.producer.lookups.ask(ctx, d.topic); err != nil {
		return answer, !errors.Is(err, ErrClosed), fmt.Errorf("topic metadata: %w", err)
	}
	switch err := kerr.ErrorForCode(answer.ErrorCode); {
	case err == nil && len(answer.Partitions) > 0:
		return answer, false, nil
	case err == nil:
		return answer, true, errors.New("topic metadata: no partitions yet")
	case errors.Is(err, kerr.UnknownTopicOrPartition):
		return answer, create, ErrUnknownTopic
	case errors.Is(err, kerr.TopicAuthorizationFailed):
		return answer, false, fmt.Errorf("%w: %w", ErrTopicDenied, err)
	case errors.Is(err, kerr.InvalidTopicException):
		return answer, false, event.Permanent(event.Classify(err, "invalid_topic"))
	default:
		return answer, kerr.IsRetriable(err), fmt.Errorf("topic metadata: %w", err)
	}
}

// adopt stores the leaders from a metadata answer. If the partition count is new, CheckPartitions must confirm it.
func (d *destination) adopt(answer kmsg.MetadataResponseTopic) error {
	leaders := make([]int32, len(answer.Partitions))
	for _, partition := range answer.Partitions {
		if int(partition.Partition) >= len(leaders) {
			return fmt.Errorf("topic metadata: partition %d of %d", partition.Partition, len(leaders))
		}
		leaders[partition.Partition] = partition.Leader
	}
	count := int32(len(leaders)) //nolint:gosec // Kafka counts in int32
	d.mu.Lock()
	d.id, d.leaders, d.loaded = answer.TopicID, leaders, time.Now()
	known := d.count == count
	d.mu.Unlock()
	if known {
		return nil
	}
	var err error
	if check := d.producer.config.CheckPartitions; check != nil {
		err = guard.Call(d.producer.logger, "CheckPartitions", func() error { return check(d.topic, count) })
		if err != nil {
			err, count = fmt.Errorf("partition count %d not confirmed: %w: %w", count, event.ErrTopicUnavailable, err), 0
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.count = count
	return err
}
