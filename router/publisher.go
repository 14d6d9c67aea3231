package router

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"
)

// Publisher returns the replacement for a long-lived Watermill publisher. It writes to the outbox in the transaction of the message's
// context. Without one, it commits by itself, or fails inside a handler's transaction or outbox.JoinTx. Publisher of package pipeline
// has the details.
//
// The relay restores metadata that is not text, unless you set PackMetadata. If your broker takes only text, set that.
func (r *Router) Publisher() message.Publisher {
	r.publishes.Store(true)
	return r.publisher
}

// flush gives the relay time to send the events of Publisher, because the process may be a job that has no successor.
func (r *Router) flush() {
	r.mu.Lock()
	runs := r.started && !r.stopped
	r.mu.Unlock()
	if !runs || r.forwarder == nil || r.forwarder.Stats().StandsBy {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), r.config.CloseTimeout)
	defer cancel()
	flushed := make(chan struct{})
	go func() {
		defer close(flushed)
		r.publisher.Flush(ctx)
	}()
	select {
	case <-flushed:
	case <-r.stop:
	case <-r.ended:
	}
	cancel()
	<-flushed
}
