package producer

import (
	"context"
	"errors"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/internal/transport/ask"
)

const (
	// maxLookupTopics keeps a metadata request below 140 kB, even with the longest topic names.
	maxLookupTopics = 500
	// lookupPatience is how long a metadata request waits for the previous one, which may have gone to a silent broker.
	lookupPatience = 250 * time.Millisecond
)

// lookups asks Kafka for the partitions and leaders of topics, and combines many topics into one metadata request. While a request is
// running, further callers collect their topics for the next request. They never join the running one, because its answer could be
// older than the change that made them ask.
type lookups struct {
	producer *Producer
	working  sync.WaitGroup

	mu              sync.Mutex
	waiting         []*lookup
	running, closed bool
	addresses       map[int32]string // by broker id
	clusterID       string           // of the last answer
}

// lookup is one metadata request. topics and err hold its result once done is closed.
type lookup struct {
	topics map[string]*kmsg.MetadataResponseTopic
	err    error
	done   chan struct{}
}

// ask returns the cluster's answer about one topic.
func (l *lookups) ask(ctx context.Context, topic string) (answer kmsg.MetadataResponseTopic, err error) {
	next, err := l.join(topic)
	if err != nil {
		return answer, err
	}
	select {
	case <-next.done:
	case <-ctx.Done():
		return answer, ctx.Err()
	}
	switch {
	case next.err != nil:
		return answer, next.err
	case next.topics[topic] == nil:
		return answer, errors.New("the broker's answer leaves the topic out")
	}
	return *next.topics[topic], nil
}

// join adds the topic to a request that is not sent yet.
func (l *lookups) join(topic string) (*lookup, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return nil, ErrClosed
	}
	if n := len(l.waiting); n == 0 || len(l.waiting[n-1].topics) == maxLookupTopics {
		l.waiting = append(l.waiting, &lookup{topics: map[string]*kmsg.MetadataResponseTopic{}, done: make(chan struct{})})
	}
	next := l.waiting[len(l.waiting)-1]
	next.topics[topic] = nil
	if !l.running {
		l.running = true
		l.working.Add(1)
		l.producer.start(l.run)
	}
	return next, nil
}

// run sends requests until no topic waits.
func (l *lookups) run(ctx context.Context) {
	defer l.working.Done()
	for {
		l.mu.Lock()
		if l.running = len(l.waiting) > 0; !l.running {
			l.mu.Unlock()
			return
		}
		next := l.waiting[0]
		l.waiting = l.waiting[1:]
		l.mu.Unlock()
		l.working.Go(func() {
			next.err = l.send(ctx, next.topics)
			close(next.done)
		})
		select {
		case <-next.done:
		case <-time.After(lookupPatience):
		}
	}
}

// send fills in the answer for each of the topics.
func (l *lookups) send(ctx context.Context, topics map[string]*kmsg.MetadataResponseTopic) error {
	ctx, cancel := context.WithTimeout(ctx, l.producer.config.DeliveryTimeout)
	defer cancel()
	request := kmsg.NewPtrMetadataRequest()
	request.AllowAutoTopicCreation = l.producer.config.AllowAutoTopicCreation
	for name := range topics {
		request.Topics = append(request.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	response, err := ask.Metadata(ctx, l.producer.client, request)
	if err != nil {
		return err
	}
	for i, topic := range response.Topics {
		if topic.Topic != nil {
			topics[*topic.Topic] = &response.Topics[i]
		}
	}
	l.remember(response)
	return nil
}

// remember keeps what an answer says about the whole cluster.
func (l *lookups) remember(response *kmsg.MetadataResponse) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, broker := range response.Brokers {
		l.addresses[broker.NodeID] = net.JoinHostPort(broker.Host, strconv.Itoa(int(broker.Port)))
	}
	l.clusterID = transport.ClusterName(response.ClusterID)
}

// AskCluster asks the brokers for their cluster's id, which Cluster then returns.
func (p *Producer) AskCluster(ctx context.Context) error {
	request := kmsg.NewPtrMetadataRequest()
	request.Topics = []kmsg.MetadataRequestTopic{} // nil would ask for all topics
	response, err := ask.Metadata(ctx, p.client, request)
	if err == nil {
		p.lookups.remember(response)
	}
	return err
}

// Cluster returns the cluster's id in the brokers' last answer, or "" before the first.
func (p *Producer) Cluster() string {
	p.lookups.mu.Lock()
	defer p.lookups.mu.Unlock()
	return p.lookups.clusterID
}

// address returns the broker's host:port from the last answer that listed it, or "".
func (l *lookups) address(broker int32) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.addresses[broker]
}

// close waits for the running requests. The caller must cancel the producer's context first.
func (l *lookups) close() {
	l.mu.Lock()
	l.closed = true
	l.mu.Unlock()
	l.working.Wait()
}
