package producer

// This file deals with a broker whose socket.request.max.bytes is below our request size. The broker reports no error for an oversized
// request: it closes the connection, which looks like a network failure. So after two such failures, the sender halves its requests. If
// even a single record fails, test requests find out whether its size is the cause.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// requestOverhead is the most that a request's header takes, in bytes and without the client id. parcelOverhead is the most that
	// each batch adds to a request besides its own bytes and its topic's name.
	requestOverhead = 32
	parcelOverhead  = 32
	// minSuspectBytes is the size below which a closed connection is never blamed on the request.
	minSuspectBytes = 8 << 10
	// limitMemory is the time after which a learnt limit doubles. The limit must grow again, because the broker may have closed the
	// connections for another reason than size.
	limitMemory = 30 * time.Second
	// paddingTag lets probe make a request of any size. It is a tagged field that Kafka's protocol does not define, so brokers skip it.
	paddingTag = 9999
)

// errRequestTooLarge means that the broker closes the connection for any request of this size.
var errRequestTooLarge = errors.New("the size exceeds the broker's socket.request.max.bytes")

// requestLimit is what the sender has learnt about the largest request that one broker accepts.
type requestLimit struct {
	mu       sync.Mutex
	learnt   int       // 0 = no limit is known
	suspect  int       // size of the last request that ended its connection; 0 once the broker has answered one as large
	closedAt time.Time // when that connection ended
}

// bytes returns the size that a request should not exceed.
func (l *requestLimit) bytes(configured int) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.learnt == 0 {
		return configured
	}
	return int(min(int64(configured), int64(l.learnt)<<min(time.Since(l.closedAt)/limitMemory, 20)))
}

// answered records that the broker has answered a request. If this request was at least as large as the request that failed, size cannot
// have caused the failure, and the learnt limit is dropped.
func (l *requestLimit) answered(size int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if size >= l.suspect {
		l.learnt, l.suspect = 0, 0
	}
}

// closed records that the broker closed the connection for a request of this size. If this has also happened shortly before, closed
// sets the limit to half the size, and returns true.
func (l *requestLimit) closed(size int) (again bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	again = l.suspect > 0 && time.Since(l.closedAt) < 2*limitMemory
	l.learnt, l.suspect, l.closedAt = 0, size, time.Now()
	if again {
		l.learnt = size / 2
	}
	return again
}

// explain finds out whether a request failed because of its size, and returns the error for its batches.
func (c *brokerSender) explain(ctx context.Context, parcels []*parcel, size int, err error) error {
	if size < minSuspectBytes || !isClosed(err) || c.probe(ctx, 0) != nil {
		return fmt.Errorf("broker %d: %w", c.route.broker, err)
	}
	if first, ok := errors.AsType[*kgo.ErrFirstReadEOF](err); ok {
		err = first.Unwrap() // the wrapper's text suggests a failed SASL login, but the probe has just logged in
	}
	// Declare a record too large only with proof: it was sent alone, the broker also closes the connection for a probe of the same
	// size, and the broker still answers a small probe.
	if c.limit.closed(size) && len(parcels) == 1 && parcels[0].records == 1 &&
		isClosed(c.probe(ctx, size)) && c.probe(ctx, 0) == nil {
		return fmt.Errorf("broker %d closes the connection for a request of %d bytes: %w", c.route.broker, size, errRequestTooLarge)
	}
	return fmt.Errorf("broker %d answers small requests, but closed the connection for one of %d bytes; if that is above its "+
		"socket.request.max.bytes, set MaxRequestBytes (kafka.max_request_bytes): %w", c.route.broker, size, err)
}

// probe sends a request that changes nothing, enlarged by padding bytes.
func (c *brokerSender) probe(ctx context.Context, padding int) error {
	request := kmsg.NewPtrMetadataRequest()
	request.Topics = []kmsg.MetadataRequestTopic{} // nil would ask for all topics
	if padding > 0 {
		request.UnknownTags.Set(paddingTag, make([]byte, padding))
	}
	_, err := c.broker.Request(ctx, request)
	return err
}

func isClosed(err error) bool {
	const windowsAborted, windowsReset syscall.Errno = 10053, 10054 // WSAECONNABORTED, WSAECONNRESET
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) ||
		errors.Is(err, windowsAborted) || errors.Is(err, windowsReset)
}

// overhead returns the most bytes that a request needs in addition to its batch, if it has one batch for this topic.
func (c *Config) overhead(topic string) int {
	return requestOverhead + len(c.ClientID) + parcelOverhead + len(topic)
}
