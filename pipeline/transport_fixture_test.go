package pipeline_test

import (
	"context"
	"database/sql"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/pipeline"
)

// sharedClient is a broker whose publisher and subscribers share one client, which each of them closes, as on Redis. It keeps every
// message, and each subscription gets them all again.
type sharedClient struct {
	*gochannel.GoChannel
	down atomic.Bool // Subscribe fails

	mu      sync.Mutex
	calls   []string
	cancels []context.CancelFunc
}

func newSharedClient() *sharedClient {
	return &sharedClient{GoChannel: gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil)}
}

func (c *sharedClient) transport() *pipeline.Transport {
	return &pipeline.Transport{Publisher: clientPart{c, "publisher"}, Subscriber: func(consumer string) (message.Subscriber, error) {
		c.note("make " + consumer)
		return clientPart{c, consumer}, nil
	}}
}

func (c *sharedClient) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.down.Load() {
		return nil, errors.New("no route to example://user:example-password@broker")
	}
	ctx, cancel := context.WithCancel(ctx)
	c.cancels = append(c.cancels, cancel)
	return c.GoChannel.Subscribe(ctx, topic)
}

// fail closes the channels of all subscriptions, and refuses new ones.
func (c *sharedClient) fail() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.down.Store(true)
	for _, cancel := range c.cancels {
		cancel()
	}
}

func (c *sharedClient) note(call string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.calls = append(c.calls, call)
}

func (c *sharedClient) history() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return strings.Join(c.calls, ", ")
}

type clientPart struct {
	*sharedClient
	name string
}

func (p clientPart) Close() error {
	p.note("close " + p.name)
	if strings.Count(p.history(), "close ") > 1 {
		return errors.New("redis: client is closed")
	}
	return p.GoChannel.Close()
}

// gatedPublisher makes each Publish wait.
type gatedPublisher struct {
	message.Publisher
	entered, leave chan struct{}
}

func (p gatedPublisher) Publish(topic string, messages ...*message.Message) error {
	p.entered <- struct{}{}
	<-p.leave
	return p.Publisher.Publish(topic, messages...)
}

// teamOf wraps a pipeline that does not run yet.
func teamOf(t *testing.T, db *sql.DB, p *pipeline.Pipeline) *team {
	t.Helper()
	endpoints, err := p.Endpoints(nil)
	require.NoError(t, err)
	return &team{t: t, db: db, name: "billing", topic: "orders", p: p, endpoints: endpoints}
}

func (m *team) readiness() string {
	answer := m.get("/readyz")
	return http.StatusText(answer.Code) + ": " + answer.Body.String()
}

func withKafka(lines []string) []string {
	return slices.DeleteFunc(lines, func(line string) bool { return !strings.Contains(strings.ToLower(line), "kafka") })
}
