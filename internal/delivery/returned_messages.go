package delivery

// A handler may return messages, as Watermill's handlers do. The router would publish them after the commit, and could lose them. So this
// file writes them to the outbox, in the handler's transaction. They are follow-ups like any other (follow_up.go).

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/followup"
	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/database/home"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/delivery/advice"
	"github.com/millrace-go/millrace/internal/delivery/route"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/inbox"
)

var (
	// ErrNoOutbox means that there is no publisher for returned messages.
	ErrNoOutbox = errors.New(advice.NoOutbox)
	// ErrNoOutboxTopic means that there is no topic for returned messages.
	ErrNoOutboxTopic = errors.New(advice.NoOutboxTopic)

	errChannelBypassed = errors.New("they go through the outbox to the broker: let their handler read the broker, or publish to the GoChannel inside this handler")
)

// returnedMessages publishes what one handler returns. It is safe for concurrent use.
type returnedMessages struct {
	outbox        message.Publisher // may be nil
	topic, schema string
	logger        watermill.LoggerAdapter
	check         func(context.Context) error // Config.CheckReturned

	refused  atomic.Pointer[error] // the error of check
	reported sync.Once             // lets reportPublisher log only once
}

// refusal returns the error with which check has refused an earlier run, or nil. The handler must then run no more, because each run
// would fail in the same way, and repeat its outside effects.
func (r *returnedMessages) refusal() error {
	if err := r.refused.Load(); err != nil {
		return *err
	}
	return nil
}

// publish writes copies of the returned messages to the outbox, in the transaction that ctx carries. e is the handled event.
func (r *returnedMessages) publish(ctx context.Context, e inbox.Event, produced []*message.Message, follow *followUps) error {
	if len(produced) == 0 {
		return nil
	}
	topic := r.topic
	if topic == "" {
		topic = message.PublishTopicFromCtx(ctx)
	}
	switch {
	case r.outbox == nil:
		return event.Permanent(fmt.Errorf("middleware: %w", ErrNoOutbox))
	case topic == "":
		return event.Permanent(fmt.Errorf("middleware: %w", ErrNoOutboxTopic))
	}
	if r.check != nil {
		if err := r.check(ctx); err != nil {
			r.refused.Store(&err)
			return err
		}
	}
	r.reportPublisher(ctx, e)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), postgres.SettleTimeout)
	defer cancel()
	copies := make([]*message.Message, len(produced))
	for i, msg := range produced {
		if msg == nil {
			return event.Permanent(fmt.Errorf("middleware: message %d of those that the handler returned is nil", i+1))
		}
		copies[i] = follow.returnedCopy(ctx, msg, i)
		copies[i].SetContext(ctx)
		if copies[i].UUID != msg.UUID { // if Outbox is an outbox.WithEventIDs, it needs the UUID that the handler chose
			copies[i].SetContext(followup.WithOwnUUID(ctx, msg.UUID))
		}
		follow.complete(topic, copies[i]) // Outbox may be a user's publisher, which does not call complete itself
	}
	// If the event is handled a second time, drop the follow-ups that the outbox has already. A user's publisher would not do that.
	copies, err := followup.Unwritten(txcontext.From(ctx), r.schema, copies)
	if err == nil && len(copies) > 0 {
		err = r.outbox.Publish(topic, copies...)
	}
	if err != nil {
		return fmt.Errorf("middleware: publish returned messages: %w", err)
	}
	return nil
}

// IsNoPublisher reports whether Watermill gives that name to a handler without a publisher.
func IsNoPublisher(name string) bool {
	return name == "" || name == "<nil>" || name == "message.disabledPublisher"
}

// reportPublisher logs once that the handler's own publisher does not get the messages that the handler returns.
func (r *returnedMessages) reportPublisher(ctx context.Context, e inbox.Event) {
	r.reported.Do(func() {
		name := message.PublisherNameFromCtx(ctx)
		fields := logFields(e, watermill.LogFields{"publisher": name})
		switch {
		case IsNoPublisher(name) || name == home.ContextPublisher || name == home.PipelinePublisher || name == home.NameOf(r.outbox):
		case name == "gochannel.GoChannel":
			r.logger.Error("Returned messages do not reach the handler's GoChannel", errChannelBypassed, fields)
		default:
			r.logger.Info("Returned messages go through the outbox, and not through the handler's publisher", fields)
		}
	})
}

// returnedCopy returns a copy of a returned message, with the key of the incoming event unless it has its own. If the message has no
// event_id, or still has that of the incoming event, the copy gets an id that is computed from its index among the returned messages.
func (f *followUps) returnedCopy(ctx context.Context, msg *message.Message, index int) *message.Message {
	wait, delayed := txcontext.Delay(msg.Context()) // read it now, because the copy gets the transaction's context
	msg = msg.Copy()
	id := msg.Metadata[event.IDKey]
	if id == "" || header.IsHandled(id, f.cause) {
		header.Split(msg, f.cause)
		const returned = true
		id = f.again.derive(ctx, route.TypeOf(msg), returned, index, f.consumer, f.cause.EventID) // works with a nil again too
		msg.UUID = id
		msg.Metadata[event.IDKey] = id
		delete(msg.Metadata, event.UUIDKey)
	}
	header.DropCopiedDelay(msg, f.cause.Metadata) // a delay that was copied from the incoming event is not meant for the follow-up
	hasDelayInMetadata := msg.Metadata[delay.DelayedForKey] != "" || msg.Metadata[delay.DelayedUntilKey] != ""
	if delayed && !hasDelayInMetadata {
		delay.Message(msg, wait)
	}
	header.InheritKey(msg, f.cause.Key)
	return msg
}
