package publishing

import (
	"cmp"
	"crypto/sha256"
	"fmt"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/format/header"
)

const (
	// erasedSQL also makes a later erasure wait for this transaction, so that it sees the copy.
	erasedSQL      = `select count(*) from {{schema}}.erased(array[$1::text, $2::text])`
	samePayloadSQL = `select count(*) from {{schema}}.written_before(array[$1::text, $2::text], array[$3::text, $3::text]) where not differs`
	listCopySQL    = `insert into {{schema}}.outbox_copy (id_prefix, original) values ($1::text, $2::text) on conflict do nothing`
)

// findOriginal sets the draft's original if it is a poison copy, and reports whether that event or the received copy is erased.
//
// A follow-up with copied metadata has the marks of a poison copy too. It differs in both UUID and payload.
func (p *Publisher) findOriginal(topic string, d *draft) (erased bool, err error) {
	original := markedOriginal(d)
	inherits := d.Metadata[header.PoisonedIDKey] != "" || d.Metadata[header.FollowUpKey] != ""
	delete(d.Metadata, header.FollowUpKey)
	delete(d.Metadata, header.PoisonedIDKey)
	delete(d.Metadata, header.CopyPrefixKey)
	if original == "" {
		return false, nil
	}
	erasures, err := queryNumber(d.Context(), postgres.Statement(erasedSQL, p.schema), original, d.id())
	if err != nil {
		return false, err
	}
	if header.HasCopiedUUID(d.Metadata, d.UUID) {
		hash := fmt.Sprintf("%x", sha256.Sum256(d.Payload))
		same, err := queryNumber(d.Context(), postgres.Statement(samePayloadSQL, p.schema), original, d.id(), hash)
		if err != nil || same == 0 || erasures > 0 { // no payload differs from an erased one
			if inherits { // otherwise the caller has set the marks itself, as a poison queue that wraps its messages does
				d.Metadata[header.FollowUpKey] = topic
			}
			return false, err
		}
	}
	d.original = original
	return erasures > 0, nil
}

// markedOriginal returns the event that the draft is a poison copy of, going by its metadata, or "".
func markedOriginal(d *draft) string {
	original := d.Metadata[header.PoisonedIDKey]
	if d.id() != "" { // a requeuer may delete it
		original = header.OriginalOf(d.id(), d.Metadata.Get)
	}
	if header.WasPoisoned(d.Metadata) {
		original = cmp.Or(original, d.id())
	}
	if original == "" || event.ValidateID(original) != nil || !postgres.IsText(d.id()) || delivery.DeadLetterPrefix(d.Metadata) != "" {
		return ""
	}
	return original
}

// link makes a poison copy name its original, in its metadata and in its id. That id must be a new UUID.
func (d *draft) link() {
	if d.original != "" {
		d.Metadata[header.PoisonedIDKey], d.Metadata[event.IDKey] = d.original, header.CopyID(d.original, d.id())
		d.Metadata[header.CopyPrefixKey] = header.IDPrefix(d.id())
	}
}

// linkDerived lists a poison copy with a derived id in outbox_copy, because that id does not name the original.
func (p *Publisher) linkDerived(d *draft) error {
	if d.origin != derived || d.original == "" {
		return nil
	}
	ctx, prefix := d.Context(), header.IDPrefix(d.id())
	d.Metadata[header.CopyPrefixKey] = prefix
	_, err := txcontext.From(ctx).SQL.ExecContext(ctx, postgres.Statement(listCopySQL, p.schema), prefix, d.original)
	return err
}
