package delivery

// Under NoTransaction, the user's router is the consumer's handler. Its middleware, publishers and decorators see an ordinary subscriber.

import (
	"context"
	"errors"
	"maps"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/sentinel"
	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/format/header"
)

var errRouterNacked = errors.New("the router has nacked the message, and its log has the handler's error")

// runHandler gives the event to the router, within the time limit if there is one.
func (t *NoTransaction) runHandler(d *Delivery) error {
	limit := TimeLimit{before: d.Message.Context()}
	if t.config.Limited {
		limit = limitOf(limit.before, t.config.Timeout)
	} else {
		limit.attempt, limit.cancel = context.WithCancel(limit.before)
	}
	defer limit.cancel() // as on Watermill's subscribers, the context ends with the answer
	sent := d.forRouter()
	sent.SetContext(limit.attempt)
	d.span.Enter()
	err := t.callRouter(sent)
	d.span.Leave()
	if errors.Is(err, errStopping) {
		return err
	}
	if err != nil && !t.config.Parks {
		d.noTx.memo.nacked = sent
	}
	if t.script != nil {
		t.script.Attempted(d.event.ID, err) // without a transaction, nothing can roll back
	}
	return limit.Explain(err)
}

// forRouter returns a copy of the message. After a nack in its place, that is the message as the router has left it, as on watermill-kafka.
func (d *Delivery) forRouter() *message.Message {
	if nacked := d.noTx.memo.nacked; nacked != nil {
		return nacked.Copy()
	}
	e := d.current()
	sent := message.NewMessage(uuidForHandler(d.Message, e), e.Payload)
	maps.Copy(sent.Metadata, e.Headers)
	header.NoteReceived(sent.Metadata)
	return sent
}

// callRouter sends a message, and waits for its answer.
func (t *NoTransaction) callRouter(sent *message.Message) error {
	n, noted := noTxOf(sent.Context()), &ErrorNote{topic: t.config.Topic}
	sent.SetContext(context.WithValue(txcontext.WithNoTransaction(sent.Context()), errorNoteKey{}, noted))
	counted := sentEvent{id: sent.Metadata[event.IDKey]}
	t.config.Middleware.count(counted, 1)
	defer t.config.Middleware.count(counted, -1)
	select {
	case n.out <- sent:
	case <-n.stop:
		return errStopping
	}
	select {
	case <-sent.Acked():
	case <-sent.Nacked():
	case <-n.gone:
	}
	switch {
	case answered(sent.Acked()):
		return nil
	case answered(sent.Nacked()):
		n.handler, n.subscriber = message.HandlerNameFromCtx(sent.Context()), message.SubscriberNameFromCtx(sent.Context())
		return noted.cause()
	}
	return errStopping
}

type errorNoteKey struct{}

// ErrorNote lets the pipeline's Middleware tell a NoTransaction why the router has nacked a message. It is safe for concurrent use.
type ErrorNote struct {
	topic string
	err   atomic.Pointer[error]
}

// ErrorNoteOf returns nil unless a NoTransaction has sent the message. A handler can pass its context on to the handler of another
// topic, for example through a GoChannel. The note is not valid there.
func ErrorNoteOf(msg *message.Message) *ErrorNote {
	ctx := msg.Context()
	if note, ok := ctx.Value(errorNoteKey{}).(*ErrorNote); ok && note.topic == message.SubscribeTopicFromCtx(ctx) {
		return note
	}
	return nil
}

// Around calls the handler and notes its error. Only the latest call counts, because a Retry may stand in front.
func (n *ErrorNote) Around(h message.HandlerFunc, msg *message.Message) (produced []*message.Message, err error) {
	defer func() { n.err.Store(&err) }()
	return h(msg)
}

// cause keeps only the text of the noted error, and what its handler has asked for. The failure of a handler's own database or provider
// must not count as an outage of the inbox.
func (n *ErrorNote) cause() error {
	noted := n.err.Load()
	if noted == nil || *noted == nil {
		return errRouterNacked
	}
	plain := errors.New(Describe(*noted))
	if event.IsPermanent(*noted) {
		return event.Permanent(plain)
	}
	if wait, asked := sentinel.WaitOf(*noted); asked {
		return event.RetryAfter(plain, wait)
	}
	return plain
}
