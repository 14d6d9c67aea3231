package publishing

// This file turns messages into outbox rows. Begin with write.
//
// A broker accepts repeated messages, but the outbox stores each event_id, and each version of an aggregate, only once. A message that
// repeats one of them is a "conflict". Publish must not fail for that, so resolve changes the message, or drops it as a duplicate.

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/followup"
	"github.com/millrace-go/millrace/internal/base/lenient"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/database/nesting"
	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/outbox"
)

// chosenIDKey is the metadata key that keeps the caller's event_id after replaceID has replaced it.
const chosenIDKey = "millrace_chosen_id"

var errTaken = errors.New("another event in the outbox has this event_id: give each event its own, or leave event_id out")

// draft is a copy of a caller's message on its way to the outbox.
type draft struct {
	*message.Message
	origin origin
	// unindexed is set if another event already has this version of the aggregate. The aggregate is then stored only in the metadata, and
	// not in the row's columns, where it would conflict.
	unindexed bool
	// ownTx is set if the Publisher has begun the draft's transaction. If the COMMIT of that transaction is lost on the way, the server must
	// end it, because a repeat has the same ids and waits for it.
	ownTx    bool
	placed   bool   // place has made sure that the id belongs to the topic's shard (order.go)
	original string // for a poison message, the event_id of the event that failed first (poison.go); otherwise ""
	earlier  string // the id that renew must use next, because a Publish with an unknown outcome has used it (doubts.go)
}

// origin says where a draft's event_id is from.
type origin int

const (
	random   origin = iota // made by renew, so no other event has it
	derived                // computed from the event that is being handled, so a repeated handling gives the same id
	chosen                 // set by the caller
	repeated               // from an earlier Publish of this message, which may have committed
)

// newDraft wraps msg, which must be a copy, because it is changed. The id counts as chosen until identify has examined it.
func newDraft(msg *message.Message) *draft {
	// The message may come from an earlier Publish, in which sealed has encoded its binary values. A plain Watermill subscriber does not
	// decode them, so decode them here.
	header.DecodeBinary(msg)
	return &draft{Message: msg, origin: chosen}
}

func (d *draft) id() string { return d.Metadata[event.IDKey] }

// write gives the drafts their ids and inserts them. They must all carry the same transaction.
func (p *Publisher) write(topic string, all []*draft) error {
	drafts := make([]*draft, 0, len(all))
	for _, d := range all {
		erased, err := p.findOriginal(d)
		if err != nil {
			return fmt.Errorf("look up the original of a poison message: %w", err)
		}
		if erased { // the event was erased while a handler without a transaction had it; do not store its content again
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

// identify decides the draft's event_id. A valid id that the caller has chosen stays. An id that only came along with another event's
// metadata is replaced, because each Publish is a new event.
//
// With a handler's context or transaction, the draft is a follow-up, and inherits metadata from the handled event. In that transaction,
// its random id is also replaced by a derived one.
func (p *Publisher) identify(topic string, d *draft) {
	ctx, msg := d.Context(), d.Message
	mark, _ := followup.MarkOf(ctx, d.id())
	handler := nesting.HandlerOf(ctx)
	switch {
	case handler != nil && header.IsHandled(d.id(), handler.Handler.Handled):
		// The handler has copied the metadata of the event that it handles. Split records that event as the draft's cause.
		header.Split(msg, handler.Handler.Handled)
		d.renew()
	case followup.HasLeft(txOf(msg).SQL, msg):
		// A published follow-up is copied to another transaction, as for an audit. Under its id, the copy would wait for the handler.
		d.renew()
	case d.id() == "" || mark.Generated || header.HasReceivedID(msg.Metadata) || delivery.DeadLetterPrefix(msg.Metadata) != "":
		// The caller has not chosen an id: it is missing, generated by Millrace, or taken from a received message or a dead-letter
		// record.
		d.renew()
	default:
		if err := naming.ValidateID(d.id()); err != nil {
			p.replaceID(topic, d, err)
		}
	}
	tx, cause, before := txcontext.From(ctx).SQL, txcontext.CauseOf(ctx), d.id()
	if tx == nil && cause == nil { // a handler's transaction is always a *sql.Tx, so this draft is no follow-up
		return
	}
	// The mark tells Complete whether it may replace the id by a derived one. Outside a handler's transaction, Complete changes nothing.
	msg.SetContext(followup.WithMark(ctx, followup.Mark{EventID: before, Generated: d.origin == random, KeepsBytes: true}))
	if cause != nil {
		header.Inherit(msg, cause)
	}
	d.Message = followup.Complete(tx, topic, []*message.Message{msg})[0]
	d.SetContext(ctx)
	if d.origin == random && d.id() != before {
		d.origin = derived
	}
}

// renew gives the draft a random id, or the one that it had in an earlier Publish. Consumers recognise a dead-letter record by the prefix
// of its id, so a dead-letter record keeps this prefix.
func (d *draft) renew() {
	d.Metadata[event.IDKey], d.origin, d.placed = delivery.DeadLetterPrefix(d.Metadata)+header.AssignID(), random, false
	d.link()
	if d.earlier != "" {
		d.Metadata[event.IDKey], d.origin, d.placed, d.earlier = d.earlier, repeated, true, ""
	}
}

// replaceID gives the draft a random id, because the caller's id is invalid or belongs to another event. The caller's id stays in the
// metadata.
func (p *Publisher) replaceID(topic string, d *draft, reason error) {
	refused := d.id()
	d.renew()
	d.Metadata[chosenIDKey] = refused
	p.replaced.Do(func() {
		p.logger.Error("An event gets a new event_id; later cases are not logged", reason,
			watermill.LogFields{"topic": topic, chosenIDKey: fmt.Sprintf("%.*q", naming.MaxIDLength, refused)})
	})
}

// mayConflict reports whether a stored event could have the draft's event_id, or the same version of its aggregate.
func (d *draft) mayConflict() bool {
	return d.origin != random || d.Metadata[event.AggregateVersionKey] != ""
}

// unwritten returns the drafts that must still be written, which is usually all of them. An operator can ask for an event to be handled a
// second time. unwritten then leaves out the events that the handler wrote the first time. It leaves them out even if their payloads have
// changed, because resolve would otherwise store them as new events.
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

// insert writes the drafts in order, and skips duplicates of stored events. If a draft may conflict, insert uses a statement that stops
// at the first conflict without aborting the transaction. It then resolves this conflict, and continues.
//
// Conflicts tend to come together. So the statement after a conflict has one draft, and each further statement has twice as many.
func (p *Publisher) insert(topic string, drafts []*draft) error {
	ownTx := len(drafts) > 0 && drafts[0].ownTx
	if !ownTx && !slices.ContainsFunc(drafts, (*draft).mayConflict) {
		return p.outbox.Write(topic, sealed(drafts...))
	}
	ctx, written := drafts[0].Context(), 0
	mayBeRepeat := ownTx
	for limit := outboxdb.DefaultMaxRows; len(drafts) > 0; {
		part := untilRepeatedID(drafts[:min(limit, len(drafts))])
		// The flag unindexed of part[0] is valid for the whole part. Only resolve sets this flag, and after resolve the limit is 1, so a
		// draft with the flag is alone in its part.
		n, storedID, err := p.outbox.WriteUntilConflict(topic, sealed(part...), lenient.Options{Unindexed: part[0].unindexed, LimitIdle: ownTx})
		if err != nil {
			return err
		}
		written += n
		drafts, limit = drafts[n:], min(2*limit, outboxdb.DefaultMaxRows)
		if n == len(part) {
			continue
		}
		limit = 1
		isDuplicate, err := p.resolve(topic, drafts[0], storedID)
		if err != nil {
			return err
		}
		if !isDuplicate {
			continue
		}
		// The list may be a repeat of one that has committed. Three statements for each of its events could exceed the time limit.
		if drafts = drafts[1:]; mayBeRepeat {
			mayBeRepeat = false
			if drafts, err = p.withoutDuplicates(topic, drafts); err != nil {
				return err
			}
		}
	}
	// If all drafts were duplicates, nothing was written, so the commit would not wait for a synchronous standby. But the stored events
	// may exist only on the primary so far, and a failover would lose them.
	if written == 0 {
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

// resolve handles a conflict between the draft and the stored event with the id storedID. If both have the same id, topic and payload,
// the draft is a duplicate, and insert skips it. Otherwise resolve changes the draft so that it can be inserted.
func (p *Publisher) resolve(topic string, d *draft, storedID string) (isDuplicate bool, err error) {
	if storedID != d.id() { // the ids differ, so the conflict is about the aggregate's version
		d.unindexed = true
		return false, nil
	}
	if !d.mayBeDuplicate() {
		d.renew()
		return false, p.place(topic, d)
	}
	fresh, err := p.withoutDuplicates(topic, []*draft{d})
	switch {
	case err != nil:
		return false, err
	case len(fresh) == 0:
		return true, nil
	case d.origin == chosen:
		p.replaceID(topic, d, errTaken)
	default:
		d.renew()
	}
	return false, p.place(topic, d)
}

// sealed returns copies of the drafts in the form that the outbox stores. A UUID that differs from the event_id is saved in the metadata,
// and bytes that PostgreSQL cannot store as text are encoded.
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

// queryNumber runs a query that returns one number, in the transaction that ctx carries.
func queryNumber(ctx context.Context, query string, args ...any) (int64, error) {
	return txcontext.QueryNumber(ctx, txcontext.From(ctx).SQL, outbox.ErrNoTx, query, args...)
}
