package delivery

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/base/followup"
	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/header"
)

var (
	// ErrNoOutbox means that there is no publisher for returned messages.
	ErrNoOutbox = errors.New("the handler returned messages: set Dedup.Outbox to publish them in its transaction")
	// ErrNoOutboxTopic means that there is no topic for returned messages.
	ErrNoOutboxTopic = errors.New("the handler returned messages: set Dedup.OutboxTopic, or add it with a publish topic (HandleWithEvents)")

	errChannelBypassed = errors.New("they go through the outbox to the broker: let their handler read the broker, or publish to the GoChannel inside this handler")
)

// producedIDs is the namespace of the event_ids derived for follow-ups.
var producedIDs = uuid.MustParse("5a0fb38c-9d0c-5f1e-8ac5-3d1f0b6ad5f3")

// publish writes copies of the returned messages to the outbox, in the transaction that ctx carries.
func (f *Effect) publish(ctx context.Context, e inbox.Event, metadata message.Metadata, produced []*message.Message, next *followUps, again *secondEffect) error {
	if len(produced) == 0 {
		return nil
	}
	topic := f.OutboxTopic
	if topic == "" {
		topic = message.PublishTopicFromCtx(ctx)
	}
	switch {
	case f.Outbox == nil:
		return event.Permanent(fmt.Errorf("middleware: %w", ErrNoOutbox))
	case topic == "":
		return event.Permanent(fmt.Errorf("middleware: %w", ErrNoOutboxTopic))
	}
	f.reportPublisher(ctx, e)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), postgres.SettleTimeout)
	defer cancel()
	copies := make([]*message.Message, len(produced))
	for i, msg := range produced {
		if msg == nil {
			return event.Permanent(fmt.Errorf("middleware: message %d of those that the handler returned is nil", i+1))
		}
		copies[i] = follow(ctx, e, metadata, msg, i, again)
		copies[i].SetContext(ctx)
		if copies[i].UUID != msg.UUID { // Outbox may be an outbox.WithEventIDs
			copies[i].SetContext(followup.WithOwnUUID(ctx, msg.UUID))
		}
		if next != nil { // Outbox may be a publisher that does not ask package followup
			next.complete(topic, copies[i])
		}
	}
	copies, err := followup.Unwritten(txcontext.From(ctx), cmp.Or(f.Schema, postgres.DefaultSchema), copies) // Outbox may not ask for this either
	if err == nil && len(copies) > 0 {
		err = f.Outbox.Publish(topic, copies...)
	}
	if err != nil {
		return fmt.Errorf("middleware: publish returned messages: %w", err)
	}
	return nil
}

// reportPublisher logs once that the handler's own publisher does not get the messages that the handler returns.
func (f *Effect) reportPublisher(ctx context.Context, e inbox.Event) {
	f.bypassed.Do(func() {
		// These are Watermill's names for the publisher's type.
		publisher, outbox := message.PublisherNameFromCtx(ctx), strings.TrimLeft(fmt.Sprintf("%T", f.Outbox), "*")
		fields := logFields(e, watermill.LogFields{"publisher": publisher})
		switch publisher {
		case "", "<nil>", "message.disabledPublisher", "outbox.ContextPublisher", outbox:
		case "gochannel.GoChannel":
			f.Logger.Error("Returned messages do not reach the handler's GoChannel", errChannelBypassed, fields)
		default:
			f.Logger.Info("Returned messages go through the outbox, and not through the handler's publisher", fields)
		}
	})
}

// follow returns a copy of msg that is linked to the incoming event.
func follow(ctx context.Context, e inbox.Event, incoming message.Metadata, msg *message.Message, index int, again *secondEffect) *message.Message {
	wait, delayed := txcontext.Delay(msg.Context()) // the copy gets the transaction's context
	msg = msg.Copy()
	id := msg.Metadata[event.IDKey]
	if id == "" || id == incoming[event.IDKey] {
		id = again.derive(ctx, TypeOf(msg), true, index, e.Consumer, e.ID)
		msg.UUID = id
		msg.Metadata[event.IDKey] = id
		msg.Metadata[event.CausationIDKey] = e.ID
		delete(msg.Metadata, event.UUIDKey)
	}
	header.DropCopiedDelay(msg, incoming)
	if delayed && msg.Metadata[delay.DelayedForKey] == "" && msg.Metadata[delay.DelayedUntilKey] == "" {
		delay.Message(msg, wait)
	}
	header.Link(msg, handled(e, incoming))
	return msg
}

// handled returns what the follow-ups of an event inherit.
func handled(e inbox.Event, metadata message.Metadata) txcontext.Handled {
	key := e.Delivery.Key
	if len(key) == 0 && e.Headers[TopicKey] == e.Delivery.Topic { // a returned dead-letter record has a binary key only here
		if decoded, err := base64.StdEncoding.DecodeString(e.Headers[RecordKeyKey]); err == nil {
			key = decoded
		}
	}
	return txcontext.Handled{EventID: e.ID, Metadata: metadata, Key: key}
}

// followUps applies DeriveEventIDs, InheritTenant and InheritCause to the events of one call of a handler. It is safe for concurrent use.
type followUps struct {
	consumer             string
	cause                txcontext.Handled
	derive, tenant, link bool
	again                *secondEffect // nil unless the cause is handled again

	mu      sync.Mutex
	counts  map[[2]string]int // by topic and event type, so that an event of another kind does not shift the ids
	derived map[string]string // by generated id
}

// followUps returns nil if there is nothing to apply.
func (c *EffectConfig) followUps(consumer string, cause txcontext.Handled, again *secondEffect) *followUps {
	tenant := c.InheritTenant && cause.Metadata[event.TenantKey] != ""
	if !tenant && !c.DeriveEventIDs && !c.InheritCause {
		return nil
	}
	return &followUps{consumer: consumer, cause: cause, derive: c.DeriveEventIDs, tenant: tenant, link: c.InheritCause, again: again}
}

// complete changes msg.
func (f *followUps) complete(topic string, msg *message.Message) {
	mark, marked := followup.MarkOf(msg.Context(), msg.Metadata[event.IDKey])
	if marked && header.IsHandled(mark.EventID, f.cause) { // its context has not told outbox.WithEventIDs of the handler
		header.Split(msg, f.cause)
		_, msg.Metadata[event.IDKey] = followup.NewID()
		header.NoteUUID(msg)
		mark.Generated = true
	}
	if f.link {
		header.Link(msg, f.cause)
	}
	if f.tenant {
		header.InheritTenant(msg, f.cause)
	}
	if !f.derive {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if id, ok := f.derived[msg.Metadata[event.CausationIDKey]]; ok { // caused by an earlier follow-up
		msg.Metadata[event.CausationIDKey] = id
	}
	generated := msg.Metadata[event.IDKey]
	if !mark.Generated && !followup.Generated(msg.UUID, generated) {
		return
	}
	if f.derived == nil {
		f.counts, f.derived = map[[2]string]int{}, map[string]string{}
	}
	id, twice := f.derived[generated] // a message that is published twice stays one event
	if !twice {
		kind := [2]string{topic, msg.Metadata[event.TypeKey]}
		id = f.again.derive(msg.Context(), TypeOf(msg), false, f.counts[kind], f.consumer, f.cause.EventID, kind[0], kind[1])
		f.counts[kind]++
		f.derived[generated] = id
	}
	msg.Metadata[event.IDKey] = id
	if !mark.Generated {
		msg.UUID = id
	}
}

// producedID derives an event_id. Never change the result, because it must be the same after an upgrade.
func producedID(parts []string, number int) string {
	return uuid.NewSHA1(producedIDs, []byte(header.Digest(append(parts, strconv.Itoa(number))...))).String()
}
