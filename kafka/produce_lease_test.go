package kafka_test

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/kafka"
)

// obstructed is a publisher whose new connections can be delayed, with a broker of its own. Its topic "t" has the record "0".
type obstructed struct {
	*kafka.Publisher
	cluster    *kfake.Cluster
	connection kafka.Connection

	delay   atomic.Bool
	dialing chan struct{} // closed when a connection is being delayed
	connect func()        // ends the delay
}

func newObstructed(t *testing.T) *obstructed {
	t.Helper()
	o := &obstructed{dialing: make(chan struct{})}
	o.cluster, o.connection = faulty(t)
	require.NoError(t, o.cluster.CreateTopic("t", 1, nil))
	proceed, reached := make(chan struct{}), sync.OnceFunc(func() { close(o.dialing) })
	o.connect = sync.OnceFunc(func() { close(proceed) })
	through := o.connection
	through.Dialer = func(ctx context.Context, network, address string) (net.Conn, error) {
		if o.delay.Load() {
			reached()
			<-proceed
		}
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	p, err := kafka.NewPublisher(kafka.PublisherConfig{Connection: through}, nil)
	o.Publisher = closed(t, p, err)
	t.Cleanup(o.connect)
	require.NoError(t, p.Publish("t", keyed("k", 0, 1)...))
	return o
}

// timeOutNext makes the broker call meanwhile at the next produce request, write nothing, and answer with a timeout.
func (o *obstructed) timeOutNext(meanwhile func()) {
	o.cluster.ControlKey(int16(kmsg.Produce), func(r kmsg.Request) (kmsg.Response, error, bool) {
		meanwhile()
		return refusalOf(r, kerr.RequestTimedOut), nil, true
	})
}

func refusalOf(r kmsg.Request, reason *kerr.Error) kmsg.Response {
	request := r.(*kmsg.ProduceRequest)
	response := request.ResponseKind().(*kmsg.ProduceResponse)
	response.Topics = []kmsg.ProduceResponseTopic{{
		Topic: "t", TopicID: request.Topics[0].TopicID, Partitions: []kmsg.ProduceResponseTopicPartition{{ErrorCode: reason.Code}},
	}}
	return response
}

func leased(t *testing.T) (_ context.Context, end context.CancelFunc) {
	ctx, end := context.WithCancel(t.Context())
	return transport.WithLease(ctx, ctx.Done()), end
}

func TestNothingIsWrittenAfterItsLeaseHasEnded(t *testing.T) {
	t.Parallel()
	t.Run("a retry, between the messages of other senders", func(t *testing.T) {
		o := newObstructed(t)
		ctx, end := leased(t)
		sending, queued := make(chan struct{}), make(chan struct{})
		var requests atomic.Int32
		o.cluster.ControlKey(int16(kmsg.Produce), func(request kmsg.Request) (kmsg.Response, error, bool) {
			if requests.Add(1) == 1 { // the others gather in the queue meanwhile
				close(sending)
				<-queued
				return nil, nil, false
			}
			end()
			return refusalOf(request, kerr.NotEnoughReplicas), nil, true
		})
		first := start(t.Context(), t, o.Publisher, "t", 1, keyed("k", 1, 1)...)
		testkit.Await(t, sending, time.Minute, "nothing is sent")
		stale := start(ctx, t, o.Publisher, "t", 1, keyed("k", 90, 2)...)
		live := start(t.Context(), t, o.Publisher, "t", 2, keyed("k", 2, 1)...)
		behind := start(context.WithoutCancel(ctx), t, o.Publisher, "t", 3, keyed("k", 92, 1)...)
		close(queued)

		require.NoError(t, first()[0].err)
		require.NoError(t, live()[0].err)
		require.ErrorIs(t, behind()[0].err, event.ErrNotAttempted)
		require.ErrorIs(t, stale()[1].err, event.ErrNotAttempted)
		require.Equal(testkit.Promise(t), numbers(0, 3), payloads(t, o.connection, "t"))
	})
	t.Run("a retry that waits for the second connection", func(t *testing.T) {
		o := newObstructed(t)
		ctx, end := leased(t)
		o.timeOutNext(func() { o.delay.Store(true) })
		stale := start(ctx, t, o.Publisher, "t", 1, keyed("k", 90, 1)...)
		testkit.Await(t, o.dialing, time.Minute, "no second connection")
		end()
		o.connect()

		require.ErrorContains(t, stale()[0].err, "outcome unknown")
		require.NotErrorIs(t, stale()[0].err, event.ErrNotAttempted, "the first try may have been written")
		require.NoError(t, o.Publish("t", keyed("k", 1, 1)...))
		require.Equal(testkit.Promise(t), numbers(0, 2), payloads(t, o.connection, "t"))
	})
}

func TestAWrittenRequestGetsItsReceiptAfterItsLeaseHasEnded(t *testing.T) {
	t.Parallel()
	o := newObstructed(t)
	ctx, end := leased(t)
	o.cluster.ControlKey(int16(kmsg.Produce), func(kmsg.Request) (kmsg.Response, error, bool) {
		end()
		return nil, nil, false
	})
	require.Equal(t, []result{{receipt: event.Receipt{Offset: 1}}}, produceContext(ctx, t, o.Publisher, "t", 1, keyed("k", 1, 1)...))
}

func TestWithoutALeaseAMessageIsRetriedAfterItsContextHasEnded(t *testing.T) {
	t.Parallel()
	o := newObstructed(t)
	ctx, cancel := context.WithCancel(t.Context())
	o.timeOutNext(func() { o.delay.Store(true); cancel() })
	msg := keyed("k", 1, 1)[0]
	msg.SetContext(ctx)
	require.ErrorIs(t, o.Publish("t", msg), context.Canceled)
	o.connect()
	testkit.Eventually(t, func() bool { return len(payloads(t, o.connection, "t")) == 2 }, time.Minute, 10*time.Millisecond)
}
