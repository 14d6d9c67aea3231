package inbox

// This file passes one claimed event to the router as a message, and waits for its ack or nack. It runs on the worker's goroutine.

import (
	"context"
	"time"

	"github.com/millrace-go/millrace/internal/process/logkeys"
)

// cutOffTimeout is how long a cancelled handler has to return. After that, its event waits for the claim to expire.
const cutOffTimeout = time.Second

// answer is what became of an emitted message. If it was neither acked nor nacked, its handler may still be running.
type answer struct {
	claimed
	acked, nacked bool
	wait          time.Duration // after a nack, the event waits at least this long

	// The worker sets these fields only in its last answer. A turn is the events of one key that it has delivered in a row.
	follower *claimedRow // the key's next event, if it was claimed but will not be emitted
	since    time.Time   // when the turn began, by the database's clock; no event that the turn has made due is due earlier
}

// emit sends a message and waits for the answer. ctx ends at a shutdown. The handler then has CloseTimeout, before cutOff cancels
// its context. If the handler does not answer within cutOffTimeout after that, the event stays claimed.
func (s *parkedSubscription) emit(ctx context.Context, cutOff func(), event claimed) answer {
	event.logged = logkeys.Consumed(s.config.Consumer, s.topic, event.id, event.msg.Metadata)
	if ctx.Err() != nil { // emit nothing during a shutdown; the nack ends the claim
		return answer{claimed: event, nacked: true}
	}
	// A record that was stored as raw bytes may be decodable now. It is then stored as an event, which a later claim emits.
	if a, answered := s.decodeAgain(event); answered {
		return a
	}
	select {
	case s.messages <- event.msg:
	case <-ctx.Done():
		return answer{claimed: event, nacked: true} // no handler has the message, so its claim can end at once
	}
	// Wait in three steps: until the shutdown, then for CloseTimeout, and then briefly for the cancelled handler.
	if a, ok := event.answered(ctx.Done()); ok {
		return a
	}
	timeout, cancel := context.WithTimeout(context.Background(), s.config.CloseTimeout)
	defer cancel()
	if a, ok := event.answered(timeout.Done()); ok {
		return a
	}
	cutOff()
	grace, cancel := context.WithTimeout(context.Background(), cutOffTimeout)
	defer cancel()
	a, _ := event.answered(grace.Done())
	return a
}

// answered waits until the message is acked or nacked. It returns false if until is closed first.
func (c claimed) answered(until <-chan struct{}) (answer, bool) {
	select {
	case <-c.msg.Acked():
		return answer{claimed: c, acked: true}, true
	case <-c.msg.Nacked():
		return answer{claimed: c, nacked: true}, true
	case <-until:
		return answer{claimed: c}, false // the handler may still be running, so the claim has to expire
	}
}
