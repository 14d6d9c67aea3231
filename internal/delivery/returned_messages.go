package delivery

// A handler may return messages, as Watermill's handlers do. The router would publish them after the commit, and could lose them. So this
// file writes them to the outbox, in the handler's transaction. They are follow-ups like any other (follow_up.go). return_through.go
// lets the user name their publisher.

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/followup"
	"github.com/millrace-go/millrace/internal/base/txcontext"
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
	needsName     bool // Config.NeedsReturnThrough

	refused  atomic.Pointer[error] // the first ErrReturnRefused
	reported sync.Once             // lets reportPublisher log only once
}

// refusal returns the ErrReturnRefused of an earlier run, or nil. The handler must then run no more, because each run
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
	publisher := namedPublisher(ctx)
	isNamed := publisher != nil
	switch {
	case !isNamed && r.outbox == nil:
		return event.Permanent(fmt.Errorf("middleware: %w", ErrNoOutbox))
	case topic == "":
		return event.Permanent(fmt.Errorf("middleware: %w", ErrNoOutboxTopic))
	case !isNamed && r.needsName:
		return r.refuse(errUnnamed)
	case !isNamed:
		publisher = r.outbox
		r.reportPublisher(ctx, e)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), postgres.SettleTimeout)
	defer cancel()
	copies := make([]*message.Message, len(produced))
	for i, msg := range produced {
		if msg == nil {
			return event.Permanent(fmt.Errorf("middleware: message %d of those that the handler returned is nil", i+1))
		}
		copies[i] = follow.returnedCopy(ctx, msg, i)
		if !isNamed {
			header.InheritKey(copies[i], follow.cause.Key)
		}
		copies[i].SetContext(ctx)
		if copies[i].UUID != msg.UUID { // if Outbox is an outbox.WithEventIDs, it needs the UUID that the handler chose
			copies[i].SetContext(followup.WithOwnUUID(ctx, msg.UUID))
		}
		follow.complete(topic, copies[i]) // Outbox may be a user's publisher, which does not call complete itself
	}
	var err error
	if isNamed { // the outbox adds the inherited key, so that a decorator such as outbox.WithKeys can choose another first
		follow.keyed = true
	} else { // if the event is handled a second time, drop the follow-ups that the outbox has already; a user's Outbox would not do that
		copies, err = followup.Unwritten(txcontext.From(ctx), r.schema, copies)
	}
	if err == nil && len(copies) > 0 {
		err = publisher.Publish(topic, copies...)
	}
	if errors.Is(err, ErrReturnRefused) {
		return r.refuse(err)
	}
	if err != nil {
		return fmt.Errorf("middleware: publish returned messages: %w", err)
	}
	return nil
}

// refuse fails this run and all later ones.
func (r *returnedMessages) refuse(reason error) error {
	err := fmt.Errorf("middleware: %w", reason)
	r.refused.Store(&err)
	return err
}

// nameOf returns Watermill's name for a publisher.
func nameOf(publisher message.Publisher) string {
	if named, ok := publisher.(fmt.Stringer); ok {
		return named.String()
	}
	return strings.TrimLeft(fmt.Sprintf("%T", publisher), "*")
}

// reportPublisher logs once that the handler's own publisher does not get the messages that the handler returns.
func (r *returnedMessages) reportPublisher(ctx context.Context, e inbox.Event) {
	r.reported.Do(func() {
		name := message.PublisherNameFromCtx(ctx)
		fields := logFields(e, watermill.LogFields{"publisher": name})
		switch name {
		case "", "<nil>", "message.disabledPublisher": // the handler has none
		case "outbox.ContextPublisher", "publishing.Publisher", nameOf(r.outbox):
		case "gochannel.GoChannel":
			r.logger.Error("Returned messages do not reach the handler's GoChannel", errChannelBypassed, fields)
		default:
			r.logger.Info("Returned messages go through the outbox, and not through the handler's publisher", fields)
		}
	})
}

// returnedCopy returns a copy of a returned message. If the message has no event_id, or still has that of the incoming event, the
// copy gets an id that is computed from its index among the returned messages.
func (f *followUps) returnedCopy(ctx context.Context, msg *message.Message, index int) *message.Message {
	wait, delayed := txcontext.Delay(msg.Context()) // read it now, because the copy gets the transaction's context
	msg = msg.Copy()
	id := msg.Metadata[event.IDKey]
	if id == "" || header.IsHandled(id, f.cause) {
		header.Split(msg, f.cause)
		id = f.idAt(ctx, place{numbering: []string{f.consumer, f.cause.EventID}, number: index, eventType: route.TypeOf(msg), returned: true})
		msg.UUID = id
		msg.Metadata[event.IDKey] = id
		header.NoteGenerated(msg.Metadata)
		delete(msg.Metadata, event.UUIDKey)
	}
	header.DropCopiedDelay(msg, f.cause.Metadata) // a delay that was copied from the incoming event is not meant for the follow-up
	hasDelayInMetadata := msg.Metadata[delay.DelayedForKey] != "" || msg.Metadata[delay.DelayedUntilKey] != ""
	if delayed && !hasDelayInMetadata {
		delay.Message(msg, wait)
	}
	return msg
}
