package inbox

// This file passes one claimed event to the router as a message, and waits for its ack or nack. It runs on the worker's goroutine.

import (
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/process/logkeys"
)

// answer is what became of an emitted message. If it was neither acked nor nacked, its handler may still be running.
type answer struct {
	claimed
	acked, nacked bool
	wait          time.Duration // after a nack, the event waits at least this long

	// The worker sets these fields only in its last answer. A key's run is the events of one key that it has delivered in a row.
	follower *claimedRow // the key's next event, if it was claimed but will not be emitted
	since    time.Time   // when the run began, by the database's clock; no event that the run has made due is due earlier
}

// emitter passes the events of one subscription to the router. It is safe for concurrent use.
type emitter struct {
	*setup
	messages chan *message.Message // the channel that Subscribe returns
	decoding decoding
}

// emit sends a message and waits for the answer. If the handler does not answer in time at a shutdown, the event stays claimed.
func (s *emitter) emit(event claimed) answer {
	event.logged = logkeys.Consumed(s.config.Consumer, s.topic, event.id, event.msg.Metadata)
	if s.life.stopping() { // emit nothing during a shutdown; the nack ends the claim
		return answer{claimed: event, nacked: true}
	}
	// A record that was stored as raw bytes may be decodable now. It is then stored as an event, which a later claim emits.
	if a, answered := s.decoding.decodeAgain(event); answered {
		return a
	}
	select {
	case s.messages <- event.msg:
	case <-s.life.running.Done():
		return answer{claimed: event, nacked: true} // no handler has the message, so its claim can end at once
	}
	if !s.life.awaitHandler(event.msg.Acked(), event.msg.Nacked()) {
		return answer{claimed: event} // the handler may still be running, so the claim has to expire
	}
	select {
	case <-event.msg.Acked():
		return answer{claimed: event, acked: true}
	default:
		return answer{claimed: event, nacked: true}
	}
}
