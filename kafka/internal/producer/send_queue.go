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

// sendQueue sends the messages of one partition in order, one chunk at a time. Each chunk is one record batch, which the broker
// accepts or refuses as a whole. No part of a chunk can therefore overtake another part.
//
// kgo.Client.Produce cannot guarantee this. It takes records one by one and may send the first records of a chunk while the rest
// is still being added. If that batch fails, the rest forms another batch and overtakes it.
type sendQueue struct {
	destination *destination
	partition   int32
	// Only run's goroutine uses these fields.
	barrier    barrier
	identity   identity
	chunkBytes int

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

// send reports a result for every item, in order.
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
	case q.barrier.refuses(it.series):
		return errBehind
	case it.err != nil:
		return it.err
	case ctx.Err() != nil:
		return fmt.Errorf("%w: %w", event.ErrNotAttempted, ErrClosed)
	}
	return nil
}

// chunk returns how many items go into the next batch: at least one.
func (q *sendQueue) chunk(ctx context.Context, items []item) int {
	bytes := batchOverhead + items[0].size
	for n, it := range items[1:] {
		bytes += it.size + laterOverhead
		if n+1 >= q.destination.producer.config.ChunkSize || bytes > q.chunkBytes || q.refusal(ctx, it) != nil {
			return n + 1
		}
	}
	return len(items)
}

// sendChunk reports a result for the first items of the chunk, and returns their number.
func (q *sendQueue) sendChunk(ctx context.Context, chunk []item) int {
	sends := &q.destination.producer.sends
	sends.begin(q, q.destination.topic)
	base, n, err := q.append(ctx, chunk)
	chunk = chunk[:n]
	err = classify(err, chunk)
	sends.end(q, err)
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
		if isTooLarge(err) { // one record was the cause, so the search for it must not leave the chunks tiny
			q.chunkBytes = max(q.chunkBytes, chunk[0].size/2)
		}
		for _, it := range chunk {
			q.barrier.fail(it.series)
			it.refuse(err)
		}
	}
	return n
}

// append writes the first n items of the chunk as one batch and returns the offset of its first record. It retries until the
// broker accepts or refuses the batch, or DeliveryTimeout ends. A retry keeps its sequence numbers, so the broker writes the
// batch once.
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
	if isRecordError(err) { // a longer batch contains the same records, so it was not written either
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
// A retry can be shorter than the first try, if the broker closes connections for large requests. The longer batch may have been
// written all the same. Both start at one sequence number, so the broker writes at most one and calls the other out of sequence.
// The send queue then repeats the other lengths until the broker recognises one.
type batch struct {
	chunk     []item
	n         int   // items of the chunk in the next try
	unsure    []int // lengths that the broker may have, or may still get
	searching bool  // n is one of unsure and must not shrink
	tier      int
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
		topic: topic, id: id, partition: q.partition,
		batch: encodeBatch(b.chunk[:b.n], q.identity, p.config.Compressor), records: b.n,
		answer: make(chan answer, 1),
	})
	if written && !slices.Contains(b.unsure, b.n) {
		b.unsure = append(b.unsure, b.n)
	}
	return base, err
}

// prepareRetry changes the length, producer id, tier or leader after a failed try. It returns the results for retry.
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
