package publishing

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"slices"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/followup"
	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/database/nesting"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/outbox"
)

//go:embed sql/has_copy.sql
var hasCopySQL string

// chosenIDKey keeps a chosen id that the event could not have.
const chosenIDKey = "millrace_chosen_id"

var errTaken = errors.New("another event in the outbox has this event_id: give each event its own, or leave event_id out")

// draft is a copy of a caller's message on its way to the outbox.
type draft struct {
	*message.Message
	origin origin
	// unindexed keeps the aggregate out of the row's columns, because another event has that version.
	unindexed bool
	placed    bool   // its id is in the topic's shard
	original  string // the event that this is a poison copy of
}

// origin says where a draft's event_id is from.
type origin int

const (
	random  origin = iota // so the outbox cannot have it
	derived               // from the event that is being handled
	chosen
)

func newDraft(msg *message.Message) *draft {
	header.DecodeBinary(msg) // a subscriber of Watermill may have passed the encoded form on
	return &draft{Message: msg, origin: chosen}
}

func (d *draft) id() string { return d.Metadata[event.IDKey] }

// write writes copies that have the same transaction.
func (p *Publisher) write(topic string, copies []*message.Message) error {
	drafts := make([]*draft, 0, len(copies))
	for _, msg := range copies {
		d := newDraft(msg)
		erased, err := p.findOriginal(topic, d)
		if err != nil {
			return fmt.Errorf("look up the original of a poison message: %w", err)
		}
		if erased { // a handler without a transaction can outlast the erasure of its event
			continue
		}
		p.identify(topic, d)
		if err := p.linkDerived(d); err != nil {
			return fmt.Errorf("link a poison message to its original: %w", err)
		}
		drafts = append(drafts, d)
	}
	if err := p.place(topic, drafts...); err != nil {
		return err
	}
	drafts, err := p.unwritten(drafts)
	if err != nil {
		return err
	}
	return p.insert(topic, drafts)
}

// identify gives the draft its event_id, and what it inherits in a handler's transaction.
func (p *Publisher) identify(topic string, d *draft) {
	ctx, msg := d.Context(), d.Message
	mark, _ := followup.MarkOf(ctx, d.id())
	handler := nesting.HandlerOf(ctx)
	switch {
	case handler != nil && header.IsHandled(d.id(), handler.Handler.Handled):
		header.Split(msg, handler.Handler.Handled)
		d.renew()
	case d.id() == "" || mark.Generated || header.HasReceivedID(msg.Metadata) || delivery.DeadLetterPrefix(msg.Metadata) != "":
		d.renew()
	default:
		if err := event.ValidateID(d.id()); err != nil {
			p.replaceID(topic, d, err)
		}
	}
	tx, before := txcontext.From(ctx).SQL, d.id()
	if tx == nil { // so it is no handler's
		return
	}
	msg.SetContext(followup.WithMark(ctx, followup.Mark{EventID: before, Generated: d.origin == random}))
	d.Message = followup.Complete(tx, topic, []*message.Message{msg})[0]
	d.SetContext(ctx)
	if d.origin == random && d.id() != before {
		d.origin = derived
	}
}

// renew gives the draft a random id. Consumers know a dead-letter record by the beginning of its id, so that part stays.
func (d *draft) renew() {
	d.Metadata[event.IDKey], d.origin, d.placed = delivery.DeadLetterPrefix(d.Metadata)+header.AssignID(), random, false
	d.link()
}

// replaceID renews an id that the outbox cannot take.
func (p *Publisher) replaceID(topic string, d *draft, reason error) {
	refused := d.id()
	d.renew()
	d.Metadata[chosenIDKey] = refused
	p.replaced.Do(func() {
		p.logger.Error("An event gets a new event_id; later cases are not logged", reason,
			watermill.LogFields{"topic": topic, chosenIDKey: fmt.Sprintf("%.*q", event.MaxIDLength, refused)})
	})
}

func (d *draft) mayConflict() bool {
	return d.origin != random || d.Metadata[event.AggregateVersionKey] != ""
}

// unwritten drops the follow-ups that an earlier handling of their cause has written. Another payload must not make them new events.
func (p *Publisher) unwritten(drafts []*draft) ([]*draft, error) {
	var asked []*message.Message
	for _, d := range drafts {
		if d.origin != random {
			asked = append(asked, d.Message)
		}
	}
	if len(asked) == 0 {
		return drafts, nil
	}
	kept, err := followup.Unwritten(txOf(asked[0]), p.schema, asked)
	if err != nil || len(kept) == len(asked) {
		return drafts, err
	}
	isKept := make(map[*message.Message]bool, len(kept))
	for _, msg := range kept {
		isKept[msg] = true
	}
	return slices.DeleteFunc(drafts, func(d *draft) bool { return d.origin != random && !isKept[d.Message] }), nil
}

// insert writes the drafts in order, except for copies of stored events. No conflict aborts the transaction. Conflicts tend to come
// together, so the statement after a conflict has one draft, and each further statement twice as many.
func (p *Publisher) insert(topic string, drafts []*draft) error {
	if !slices.ContainsFunc(drafts, (*draft).mayConflict) {
		return p.outbox.Write(topic, sealed(drafts...))
	}
	ctx, written := drafts[0].Context(), 0
	for limit := outbox.DefaultMaxRows; len(drafts) > 0; {
		part := untilRepeatedID(drafts[:min(limit, len(drafts))])
		n, storedID, err := p.outbox.WriteUntilConflict(topic, sealed(part...), part[0].unindexed) // an unindexed draft is alone
		if err != nil {
			return err
		}
		written += n
		drafts, limit = drafts[n:], min(2*limit, outbox.DefaultMaxRows)
		if n == len(part) {
			continue
		}
		limit = 1
		if isCopy, err := p.resolve(topic, drafts[0], storedID); err != nil {
			return err
		} else if isCopy {
			drafts = drafts[1:]
		}
	}
	if written == 0 { // the stored events may exist on the primary alone
		return postgres.AwaitStandbyIn(ctx, txcontext.From(ctx), p.schema)
	}
	return nil
}

// untilRepeatedID returns the first drafts whose ids differ, because the outbox refuses a list that has an id twice.
func untilRepeatedID(drafts []*draft) []*draft {
	seen := make(map[string]bool, len(drafts))
	for i, d := range drafts {
		if seen[d.id()] {
			return drafts[:i]
		}
		seen[d.id()] = true
	}
	return drafts
}

// resolve changes the draft so that the conflict ends, unless the draft is a copy of the stored event.
func (p *Publisher) resolve(topic string, d *draft, storedID string) (isCopy bool, err error) {
	if storedID != d.id() {
		d.unindexed = true
		return false, nil
	}
	// PoisonQueue has taken its message from a subscriber, so nobody chose that id. One event can fail in several handlers, and again.
	if header.WasPoisoned(d.Metadata) {
		d.renew()
		return false, p.place(topic, d)
	}
	copies, err := queryNumber(d.Context(), postgres.Statement(hasCopySQL, p.schema), d.id(), topic, postgres.Nullable(d.Payload))
	switch {
	case err != nil:
		return false, fmt.Errorf("compare with the stored event: %w", err)
	case copies > 0:
		return true, nil
	case d.origin == chosen:
		p.replaceID(topic, d, errTaken)
	default:
		d.renew()
	}
	return false, p.place(topic, d)
}

// sealed returns the messages that the outbox gets for the drafts.
func sealed(drafts ...*draft) []*message.Message {
	messages := make([]*message.Message, len(drafts))
	for i, d := range drafts {
		msg := copyWith(d.Context(), d.Message)
		header.NoteUUID(msg)
		header.EncodeBinary(msg)
		messages[i] = msg
	}
	return messages
}

func queryNumber(ctx context.Context, query string, args ...any) (int64, error) {
	return txcontext.QueryNumber(ctx, txcontext.From(ctx).SQL, outbox.ErrNoTx, query, args...)
}
