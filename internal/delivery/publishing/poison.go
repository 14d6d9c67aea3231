package publishing

// This file lets erasure, the removal of an event's content on request, find the poison messages of that event.
//
// Watermill's PoisonQueue publishes a failed message again on another topic, and a Requeuer may publish it back. Each such message is a
// "poison message": a new event with the content of the event that failed first, its "original". So each poison message is linked to
// its original, and is not written if that is erased. internal/format/header/poison.go describes the metadata keys.

import (
	"cmp"
	"crypto/sha256"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/delivery/atleastonce"
	"github.com/millrace-go/millrace/internal/delivery/transactional"
	"github.com/millrace-go/millrace/internal/format/header"
)

const (
	// erasedSQL counts the erased events among two ids. It also makes a later erasure wait for this transaction, so that the erasure sees
	// the new poison message.
	erasedSQL = `select count(*) from {{schema}}.erased(array[$1::text, $2::text])`
	// samePayloadSQL counts the stored events, among two ids, whose payload has the hash $3. An erased event matches every hash.
	samePayloadSQL = `select count(*) from {{schema}}.written_before(array[$1::text, $2::text], array[$3::text, $3::text]) where not differs`
	listCopySQL    = `insert into {{schema}}.outbox_copy (id_prefix, original) values ($1::text, $2::text) on conflict do nothing`
)

// findOriginal sets d.original if the draft is a poison message. It reports whether the draft repeats an erased event. That event is
// either the original, or the received event whose event_id the draft still has.
//
// Metadata alone does not prove a poison message. A handler may copy a poison message's metadata into a new event of its own, a follow-up.
// findOriginal recognises a follow-up by its different UUID and different payload.
func (p *Publisher) findOriginal(d *draft) (erased bool, err error) {
	original := markedOriginal(d)
	// These keys describe the message that the metadata came from. They are set again if they also apply to the draft.
	delete(d.Metadata, header.PoisonedIDKey)
	delete(d.Metadata, header.CopyPrefixKey)
	if original == "" {
		return false, nil
	}
	erasures, err := queryNumber(d.Context(), postgres.Statement(erasedSQL, p.schema), original, d.id())
	if err != nil {
		return false, err
	}
	if header.HasCopiedUUID(d.Metadata, d.UUID) { // the UUID differs from that of the received message, so the payload decides
		hash := fmt.Sprintf("%x", sha256.Sum256(d.Payload))
		same, err := queryNumber(d.Context(), postgres.Statement(samePayloadSQL, p.schema), original, d.id(), hash)
		if err != nil || same == 0 || erasures > 0 { // after an erasure, every payload matches, so a match proves nothing
			return false, err
		}
	}
	d.original = original
	return erasures > 0, nil
}

// markedOriginal returns the event_id of the draft's original, judging by the metadata alone. It returns "" if the draft is no poison
// message, if an id is unusable, or if the draft is one of Millrace's dead-letter records.
func markedOriginal(d *draft) string {
	original := d.Metadata[header.PoisonedIDKey]
	if d.id() != "" { // a requeuer may have deleted the event_id; if not, check that the link belongs to this id
		original = header.OriginalOf(d.id(), d.Metadata.Get)
	}
	if header.WasPoisoned(d.Metadata) { // the first poison message has no link yet, and still has the original's event_id
		original = cmp.Or(original, d.id())
	}
	if original == "" || naming.ValidateID(original) != nil || !postgres.IsText(d.id()) || delivery.DeadLetterPrefix(d.Metadata) != "" {
		return ""
	}
	return original
}

// link records a poison message's original in its metadata. It also gives the message's event_id a prefix that is computed from the
// original, so that erasure finds the message by the primary key. The draft's event_id must be a new UUID before the call.
func (d *draft) link() {
	if d.original != "" {
		d.Metadata[header.PoisonedIDKey], d.Metadata[event.IDKey] = d.original, header.CopyID(d.original, d.id())
		d.Metadata[header.CopyPrefixKey] = header.IDPrefix(d.id())
	}
}

// linkDerived records a poison message in the table outbox_copy if its id is derived, that is, computed from the event being handled.
// A derived id lacks the prefix that link sets, so erasure needs this row to find the message.
func (p *Publisher) linkDerived(d *draft) error {
	if d.origin != derived || d.original == "" {
		return nil
	}
	ctx, prefix := d.Context(), header.IDPrefix(d.id())
	d.Metadata[header.CopyPrefixKey] = prefix
	_, err := txcontext.From(ctx).SQL.ExecContext(ctx, postgres.Statement(listCopySQL, p.schema), prefix, d.original)
	return err
}

// NotePoisoned tells a consumer on a user's router if a PoisonQueue publishes its message. Call it for each published message.
//
// comesAgain means that the consumer will refuse the PoisonQueue's ack. Do not write the poison message then: its repair would
// duplicate the effect.
func NotePoisoned(msg *message.Message) (comesAgain bool) {
	failedOn := header.FailedOn(msg.Metadata)
	if failedOn == "" {
		return false
	}
	if refuses, sent := transactional.RefusesPoisonAck(msg, failedOn); sent {
		return refuses
	}
	return atleastonce.NotePoisoned(msg, failedOn)
}
