package outbox

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/followup"
	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/database/nesting"
	"github.com/millrace-go/millrace/internal/format/envelope"
	"github.com/millrace-go/millrace/internal/format/header"
)

// WithEventIDs returns a publisher that gives each message an event_id and passes it to publisher, which writes to the outbox. Use
// it if your messages share a UUID or have none, as Watermill allows. Without it, the UUID is the event_id and must be unique.
//
// A message without an event_id gets a new UUIDv7 as its event_id. In a handler, it gets a stable id instead: see
// middleware.Dedup. A message that has an event_id keeps it, with one exception for copied metadata.
//
// A handler may copy the incoming metadata into new messages, for example to split an event. WithEventIDs replaces the copied event_id
// if the handler runs in Millrace's transaction and gives its context to the new messages. In any other handler, delete event_id from
// the copy yourself. A copied aggregate version stays, and must still be unique for its topic and type.
//
// The UUID travels in the metadata event.UUIDKey, and handlers get it as the message's UUID. It must be UTF-8 without U+0000. An
// empty UUID arrives as the event_id.
//
// With WithEventIDs, publishing the same message twice makes two events, and consumers handle both. So if a client may repeat a
// request, set the event_id yourself. For Watermill's Requeuer, use a pipeline's Publisher instead.
//
// Your messages do not get these ids. Watermill's forwarder.NewPublisher may wrap this publisher, or be wrapped by it. Close closes
// publisher.
func WithEventIDs(publisher message.Publisher) message.Publisher {
	return &identifyingPublisher{publisher}
}

type identifyingPublisher struct{ message.Publisher }

func (p *identifyingPublisher) Publish(topic string, messages ...*message.Message) error {
	identified := slices.Clone(messages)
	for i, msg := range messages {
		if msg == nil {
			continue // newInsertion reports it
		}
		var err error
		if identified[i], err = envelope.Change(topic, msg, identify); err != nil {
			return fmt.Errorf("outbox: publish: %w", event.Permanent(err))
		}
	}
	defer followup.HandBack(messages, identified)
	return p.Publisher.Publish(topic, identified...)
}

// identify changes msg.
func identify(msg *message.Message) {
	ctx, id := msg.Context(), msg.Metadata[event.IDKey]
	if _, again := followup.MarkOf(ctx, id); again {
		return
	}
	msg.UUID = cmp.Or(followup.OwnUUID(ctx), msg.UUID)
	generate := id == ""
	if cause := handledFor(msg); header.IsHandled(id, cause) {
		header.Split(msg, cause)
		generate = true
	}
	if generate {
		_, id = followup.NewID()
		msg.Metadata[event.IDKey] = id
		header.NoteGenerated(msg.Metadata)
	}
	header.NoteUUID(msg)
	msg.SetContext(followup.WithMark(ctx, followup.Mark{EventID: id, Generated: generate}))
}

// handledFor returns the event in whose handler msg is published, or the zero value.
func handledFor(msg *message.Message) txcontext.Handled {
	if scope := nesting.HandlerOf(msg.Context()); scope != nil {
		return scope.Handler.Handled
	}
	return txcontext.Handled{}
}

// idAdvice returns the end of an error about the message's missing or repeated event_id, or "".
func idAdvice(msg *message.Message) (advice string) {
	id := msg.Metadata[event.IDKey]
	switch {
	case id == "":
		return " (without an event_id, the message's UUID is the id: if UUIDs can repeat or be empty, publish through outbox.WithEventIDs)"
	case followup.Generated(msg.UUID, id):
		return ""
	case header.MayBeCopied(msg.UUID, id):
		advice = header.CopiedAdvice
	}
	if header.IsHandled(id, handledFor(msg)) {
		advice += " (the event being handled has this event_id: to give the message its own, publish through outbox.WithEventIDs)"
	}
	return advice
}
