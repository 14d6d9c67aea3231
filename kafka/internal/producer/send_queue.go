package producer

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/process/backoff"
)

// errBehind is the error of a message that would overtake a failed message.
var errBehind = fmt.Errorf("%w: a message before it on its partition failed", event.ErrNotAttempted)

// sendQueue sends the messages of one partition in order, one chunk at a time. A chunk is the next few waiting messages (items). It
// becomes one Kafka record batch, which the broker accepts or refuses as a whole. No part of a chunk can therefore overtake another
// part.
//
// kgo.Client.Produce cannot guarantee this. It takes records one by one and may send the first records of a chunk while the rest
// is still being added. If that batch fails, the rest forms another batch and overtakes it.
type sendQueue struct {
	destination *destination
	partition   int32
	// Only the goroutine of the method run uses these three fields.
	barrier    barrier  // blocks the messages behind a failed one
	identity   identity // the producer id and sequence number, by which the broker recognises a retry
	chunkBytes int      // the current size limit of a chunk

	mu     sync.Mutex
	filled *sync.Cond
	items  []item
	closed bool
}

func newSendQueue(d *destination, partition int32) *sendQueue {
	q := &sendQueue{destination: d, partition: partition, chunkBytes: d.producer.config.MaxMessageBytes}
	q.filled = sync.NewCond(&q.mu)
	return q
}

// push queues the items. The caller must not use the slice afterwards.
func (q *sendQueue) push(items []item) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.items) == 0 {
		q.items = items
	} else {
		q.items = append(q.items, items...)
	}
	q.filled.Signal()
}

// close ends run once the queue is empty.
func (q *sendQueue) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	q.filled.Signal()
}

// run is the queue's goroutine. It sends the waiting items until the queue is closed and empty.
func (q *sendQueue) run(ctx context.Context) {
	defer q.destination.producer.sending.Done()
	for {
		q.mu.Lock()
		for len(q.items) == 0 && !q.closed {
			q.filled.Wait()
		}
		items := q.items
		q.items = nil
		q.mu.Unlock()
		if len(items) == 0 {
			return
		}
		q.send(ctx, items)
	}
}

// send sends the items chunk by chunk, and reports a result for every item, in order.
func (q *sendQueue) send(ctx context.Context, items []item) {
	for len(items) > 0 {
		first := items[0]
		if err := q.refusal(ctx, first); err != nil {
			q.barrier.fail(first.series)
			first.refuse(err)
			items = items[1:]
			continue
		}
		n := q.sendChunk(ctx, items[:q.chunk(ctx, items)])
		items = items[n:]
	}
}

// refusal returns the reason why an item must not be sent, or nil.
func (q *sendQueue) refusal(ctx context.Context, it item) error {
	switch {
	case it.record.Context.Err() != nil:
		return fmt.Errorf("%w: %w", event.ErrNotAttempted, it.record.Context.Err())
	case it.lease.Ended():
		return fmt.Errorf("%w: %w", event.ErrNotAttempted, errLeaseEnded)
	case q.barrier.refuses(it.series):
		return errBehind
	case it.err != nil:
		return it.err
	case ctx.Err() != nil:
		return fmt.Errorf("%w: %w", event.ErrNotAttempted, ErrClosed)
	}
	return nil
}

// chunk returns how many items go into the next batch: at least one. They have the same lease, because a retry must repeat the whole
// batch or nothing.
func (q *sendQueue) chunk(ctx context.Context, items []item) int {
	bytes := batchOverhead + items[0].size
	for n, it := range items[1:] {
		bytes += it.size + laterOverhead
		if n+1 >= q.destination.producer.config.ChunkSize || bytes > q.chunkBytes || it.lease != items[0].lease || q.refusal(ctx, it) != nil {
			return n + 1
		}
	}
	return len(items)
}

// sendChunk sends a chunk and reports the results. If the broker accepts only small requests, sendChunk may send just the first items. It
// returns the number of items that now have a result.
func (q *sendQueue) sendChunk(ctx context.Context, chunk []item) int {
	sends := &q.destination.producer.sends
	sends.begin(q, q.destination.topic)
	base, n, err := q.append(ctx, chunk)
	chunk = chunk[:n]
	err = classify(err, chunk)
	if errors.Is(err, event.ErrNotAttempted) {
		sends.end(q, nil) // a withheld batch is no failure of the broker
	} else {
		sends.end(q, err)
	}
	switch {
	case err == nil:
		for i, it := range chunk {
			it.onResult(it.index, event.Receipt{Partition: q.partition, Offset: base + int64(i)}, nil)
		}
	case isRecordError(err) && event.IsPermanent(err) && len(chunk) > 1:
		// The broker does not say which record is bad. Sending the halves finds the record and keeps the order. If the topic's
		// limit is below MaxMessageBytes, later chunks start smaller.
		if isTooLarge(err) {
			q.chunkBytes = max(q.chunkBytes/2, q.destination.producer.config.MaxMessageBytes/256)
		}
		half := len(chunk) / 2
		q.send(ctx, chunk[:half])
		q.send(ctx, chunk[half:])
	default:
		if isTooLarge(err) { // a single record was too large, so undo some of the halving that has found it
			q.chunkBytes = max(q.chunkBytes, chunk[0].size/2)
		}
		for _, it := range chunk {
			q.barrier.fail(it.series)
			it.refuse(err)
		}
	}
	return n
}

// append writes the chunk, or its beginning, to the partition as one batch. It returns the offset of the first record, and the number n
// of items that the result applies to. It retries until the broker accepts or refuses the batch, or until DeliveryTimeout or the
// chunk's lease ends. A retry keeps its sequence numbers, so the broker writes the batch once.
func (q *sendQueue) append(ctx context.Context, chunk []item) (base int64, n int, err error) {
	p := q.destination.producer
	ctx, cancel := context.WithTimeout(ctx, p.config.DeliveryTimeout)
	defer cancel()
	b := &batch{chunk: chunk, n: len(chunk)}
	err = backoff.Retry(ctx, func() (bool, error) {
		broker, id, err := q.destination.leader(ctx, q.partition)
		if err != nil {
			return false, err
		}
		if base, err = q.try(ctx, b, broker, id); err == nil || isFinal(err) {
			return false, err
		}
		b.failure = err
		p.sends.explain(q, err)
		return q.prepareRetry(ctx, b, broker, err)
	})
	if err == nil {
		q.identity.advance(b.n)
		return base, b.n, nil
	}
	if len(b.unsure) > 0 {
		q.identity.abandon()
	}
	if errors.Is(err, errLeaseEnded) {
		return 0, len(chunk), b.abandoned()
	}
	if isRecordError(err) { // an earlier, longer try had the same bad record, so it was not written either
		return 0, b.n, err
	}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		q.destination.forgetLeader(q.partition)
		err = fmt.Errorf("not acknowledged within %s: %w", p.config.DeliveryTimeout, err)
	}
	return 0, len(chunk), err
}

// batch is the state of one append.
//
// A retry can be shorter than the first try, if the broker closes connections for large requests. For example, a try with 100 records
// gets no answer, and the retry has 50. Both start at the same sequence number, so the broker writes at most one of them. If it did
// write the 100, it refuses the 50 as out of sequence. The queue then sends the 100 again, and the broker acknowledges them as a
// repeat.
type batch struct {
	chunk     []item
	n         int   // items of the chunk in the next try
	unsure    []int // lengths of the earlier tries that the broker may have written, or may still write
	searching bool  // the next try repeats a length from unsure, so n must not shrink
	tier      int   // the connection for the next try, as an index into tierTimeouts
	failure   error // of the last try that was to be repeated
}

// fit shortens the batch to the given size, or to one item.
func (b *batch) fit(room int) {
	room -= batchOverhead + b.chunk[0].size
	for n := 1; n < b.n; n++ {
		if room -= b.chunk[n].size + laterOverhead; room < 0 {
			b.n = n
		}
	}
}

// try sends the batch once.
func (q *sendQueue) try(ctx context.Context, b *batch, broker int32, id [16]byte) (int64, error) {
	lease := b.chunk[0].lease
	if lease.Ended() {
		return 0, errLeaseEnded
	}
	p, topic := q.destination.producer, q.destination.topic
	b.tier = max(b.tier, q.destination.firstTier(broker))
	c, err := p.brokerSender(broker, b.tier)
	if err != nil {
		return 0, err
	}
	if !q.identity.known {
		if q.identity, err = c.ids.take(ctx, c.broker, topicPartition{topic, q.partition}); err != nil {
			return 0, fmt.Errorf("producer id from broker %d: %w", broker, err)
		}
	}
	if !b.searching {
		b.fit(c.limit.bytes(p.config.MaxRequestBytes) - p.config.overhead(topic))
	}
	base, written, err := c.deliver(ctx, &parcel{
		topic: topic, id: id, partition: q.partition, lease: lease,
		batch: encodeBatch(b.chunk[:b.n], q.identity, p.config.Compressor), records: b.n,
		answer: make(chan answer, 1),
	})
	if written && !slices.Contains(b.unsure, b.n) {
		b.unsure = append(b.unsure, b.n)
	}
	return base, err
}

// prepareRetry adapts the next try to the error of the last one, and reports whether to try again. After a sequence error, it chooses
// another length or a new producer id. After a timeout, it chooses a connection with a longer timeout (see tierTimeouts). If the leader
// may have changed, it reloads the topic's metadata.
func (q *sendQueue) prepareRetry(ctx context.Context, b *batch, broker int32, err error) (bool, error) {
	switch {
	case isOutOfSequence(err):
		b.unsure = slices.DeleteFunc(b.unsure, func(n int) bool { return n == b.n })
		if b.searching = len(b.unsure) > 0; b.searching {
			b.n = b.unsure[len(b.unsure)-1]
		} else {
			q.identity = identity{}
		}
		return true, err
	case errors.Is(err, kerr.RequestTimedOut), errors.Is(err, os.ErrDeadlineExceeded):
		q.destination.markSlow(broker)
		if b.tier < len(tierTimeouts)-1 {
			b.tier++
			if errors.Is(err, kerr.RequestTimedOut) { // the leader itself has answered
				return true, err
			}
		}
	}
	if loadErr := q.destination.load(ctx); loadErr != nil && ctx.Err() == nil {
		return false, fmt.Errorf("%w (after %w)", loadErr, err)
	}
	return true, err
}
