package producer

// This file sends produce requests. The send queue of each partition hands one encoded record batch at a time to the brokerSender of
// the partition's leader. The sender combines the waiting batches into one request, and gives each queue its part of the answer.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/millrace-go/millrace/internal/transport"
)

// tierTimeouts keeps a slow partition from delaying the others. The producer has up to three connections to each broker, called tiers.
// Each value is how long the broker may wait for its replicas on one of these connections.
//
// A request that waits for one partition's replicas blocks its whole connection. When the time is up, the broker acknowledges the other
// partitions and answers REQUEST_TIMED_OUT for the slow partition. The producer then repeats the slow partition's batch in the next tier.
// The broker recognises the repeat, and continues to wait for the replicas. There are three tiers so that a partition that is only slow
// need not share a connection with a partition that has stopped.
var tierTimeouts = [...]time.Duration{250 * time.Millisecond, 2 * time.Second, 10 * time.Second}

// slowMemory is how long the producer remembers that a broker has timed out on a topic. During this time, the topic's batches for that
// broker start in the second tier.
const slowMemory = 30 * time.Second

// route identifies a broker sender.
type route struct {
	broker  int32
	tier    int
	address string // empty in the first tier, where the producer's client follows the broker's address
}

// brokerSender sends batches to one broker in one tier, for any number of partitions. A broker answers the requests of a connection
// one by one. The sender therefore sends one request at a time and puts all waiting batches into it.
type brokerSender struct {
	producer *Producer
	route    route
	broker   *kgo.Broker
	limit    requestLimit
	ids      producerIDs

	mu      sync.Mutex
	queue   []*parcel
	running bool
}

// parcel is an encoded batch that a send queue has given to a broker sender.
type parcel struct {
	topic     string
	id        [16]byte // the topic's id
	partition int32
	batch     []byte
	records   int
	lease     transport.LeaseSignal
	withheld  bool        // its request was written without it; see produceRequest
	sent      bool        // it was put into a request, so the broker may have it; guarded by the sender's mutex
	answer    chan answer // has room for one answer
	givenUp   atomic.Bool // its send queue has reported a failure, and waits no longer
}

func (p *parcel) size() int { return parcelOverhead + len(p.topic) + len(p.batch) }

// answer is the broker's result for one batch: the offset of its first record (base), or an error.
type answer struct {
	base int64
	err  error
}

// deliver queues the batch and waits for the broker's answer. After an error, written reports whether the broker may have the
// batch.
func (c *brokerSender) deliver(ctx context.Context, p *parcel) (base int64, written bool, err error) {
	c.mu.Lock()
	c.queue = append(c.queue, p)
	if !c.running {
		c.running = true
		c.producer.sending.Add(1) // safe: the caller is a send queue, and Close still waits for it
		c.producer.start(c.run)
	}
	c.mu.Unlock()
	select {
	case a := <-p.answer:
		return a.base, mayBeWritten(a.err), a.err
	case <-ctx.Done():
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	select {
	case a := <-p.answer:
		return a.base, mayBeWritten(a.err), a.err
	default:
	}
	p.givenUp.Store(true)
	if i := slices.Index(c.queue, p); i >= 0 {
		c.queue = slices.Delete(c.queue, i, i+1)
	}
	return 0, p.sent, fmt.Errorf("no answer from broker %d: %w", c.route.broker, ctx.Err())
}

// refusedUnwritten lists the answers which prove that the batch is not in the broker's log. Any other error, such as a lost
// leadership or a failing disk, can follow a successful append. If such an error counted as a refusal, the next batch would reuse
// the sequence numbers, and the broker would drop it as a duplicate.
var refusedUnwritten = []error{
	kerr.CorruptMessage, kerr.MessageTooLarge, kerr.RecordListTooLarge, kerr.InvalidRecord, kerr.InvalidTimestamp,
	kerr.UnsupportedForMessageFormat, kerr.InvalidTopicException, kerr.TopicAuthorizationFailed, kerr.ClusterAuthorizationFailed,
	kerr.NotEnoughReplicas, kerr.OutOfOrderSequenceNumber, kerr.InvalidProducerEpoch, kerr.InvalidProducerIDMapping,
	kerr.UnknownProducerID, kerr.ProducerFenced, errLeaseEnded,
}

// mayBeWritten says whether the batch may be in the broker's log, or may still get there.
func mayBeWritten(err error) bool {
	return err != nil && !slices.ContainsFunc(refusedUnwritten, func(refusal error) bool { return errors.Is(err, refusal) })
}

// run sends requests until the queue is empty.
func (c *brokerSender) run(ctx context.Context) {
	defer c.producer.sending.Done()
	for {
		parcels, size := c.take()
		if len(parcels) == 0 {
			return
		}
		c.send(ctx, parcels, size)
	}
}

// take returns the parcels of the next request, and its size. A parcel above the limit travels alone.
func (c *brokerSender) take() ([]*parcel, int) {
	limit := c.limit.bytes(c.producer.config.MaxRequestBytes)
	c.mu.Lock()
	defer c.mu.Unlock()
	n, bytes := 0, requestOverhead+len(c.producer.config.ClientID)
	for n < len(c.queue) && (n == 0 || bytes+c.queue[n].size() <= limit) {
		bytes += c.queue[n].size()
		c.queue[n].sent = true
		n++
	}
	parcels := c.queue[:n:n]
	c.queue = slices.Clone(c.queue[n:])
	c.running = n > 0
	return parcels, bytes
}

func (c *brokerSender) send(ctx context.Context, parcels []*parcel, size int) {
	timeout := c.producer.config.DeliveryTimeout
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	request := produceRequest{kmsg.NewPtrProduceRequest(), parcels}
	request.Acks = -1
	request.TimeoutMillis = int32(min(timeout, tierTimeouts[c.route.tier]).Milliseconds()) //nolint:gosec // bounded

	// The sender does not retry, because each send queue must look up its leader first.
	response, err := c.broker.Request(ctx, request)
	if err != nil {
		err = c.explain(ctx, parcels, size, err)
	} else {
		c.limit.answered(size)
	}
	for _, p := range parcels {
		a := answer{err: err}
		if p.withheld {
			a.err = errLeaseEnded
		} else if err == nil {
			a = p.find(response.(*kmsg.ProduceResponse))
		}
		p.answer <- a
	}
}

func requestTopics(parcels []*parcel) []kmsg.ProduceRequestTopic {
	var topics []kmsg.ProduceRequestTopic
	for _, p := range parcels {
		i := slices.IndexFunc(topics, func(t kmsg.ProduceRequestTopic) bool { return t.Topic == p.topic && t.TopicID == p.id })
		if i < 0 {
			topic := kmsg.NewProduceRequestTopic()
			topic.Topic, topic.TopicID = p.topic, p.id // the protocol version decides which of them is sent
			i, topics = len(topics), append(topics, topic)
		}
		partition := kmsg.NewProduceRequestTopicPartition()
		partition.Partition, partition.Records = p.partition, p.batch
		topics[i].Partitions = append(topics[i].Partitions, partition)
	}
	return topics
}

// find picks the parcel's result out of the response to a whole request.
func (p *parcel) find(response *kmsg.ProduceResponse) answer {
	for _, topic := range response.Topics {
		if topic.Topic != p.topic && (topic.TopicID != p.id || p.id == [16]byte{}) {
			continue
		}
		for _, partition := range topic.Partitions {
			if partition.Partition == p.partition {
				return answer{base: partition.BaseOffset, err: partitionError(partition)}
			}
		}
	}
	return answer{err: fmt.Errorf("no result for partition %d in the broker's answer", p.partition)}
}

func partitionError(partition kmsg.ProduceResponseTopicPartition) error {
	err := kerr.ErrorForCode(partition.ErrorCode)
	if err != nil && partition.ErrorMessage != nil {
		return fmt.Errorf("%w: %s", err, *partition.ErrorMessage)
	}
	return err
}
