package producer

// This file stops the messages of a relay or a repair whose lease has ended (transport.LeaseSignal). The producer looks at the lease before it
// takes an item from the queue, before each try, and once more when the connection is ready. It still waits for the answer to a request
// that it has written, because a receipt saves a duplicate.

import (
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/millrace-go/millrace/event"
)

var errLeaseEnded = errors.New("the sender's lease has ended")

// abandoned returns the result of a batch whose lease has ended before the broker acknowledged it.
func (b *batch) abandoned() error {
	err := errLeaseEnded
	if b.failure != nil {
		err = fmt.Errorf("%w (after %w)", err, b.failure)
	}
	if len(b.unsure) > 0 {
		return fmt.Errorf("outcome unknown: %w", err)
	}
	return fmt.Errorf("%w: %w", event.ErrNotAttempted, err)
}

// produceRequest chooses its batches when the client encodes it, which is just before the write. Until then, the client can wait for
// seconds: for a connection, a login or the end of a throttle. Cancelling the request instead would also fail the batches of other senders.
type produceRequest struct {
	*kmsg.ProduceRequest
	parcels []*parcel
}

// AppendTo encodes the request without the parcels whose lease has ended. It also omits those that have timed out, because a relay
// hands a shard over once its events have a result. A broker answers an empty request like any other.
func (r produceRequest) AppendTo(dst []byte) []byte {
	r.Topics = requestTopics(slices.DeleteFunc(slices.Clone(r.parcels), func(p *parcel) bool {
		p.withheld = p.lease.Ended() || p.givenUp.Load()
		return p.withheld
	}))
	return r.ProduceRequest.AppendTo(dst)
}
