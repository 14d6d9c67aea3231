package atleastonce

// This file chooses the id of an event's inbox row. A plain Watermill subscriber delivers every record, and a move to Millrace must not drop
// one that the handler needs. So only a certain duplicate may share a row: a record with the topic, the event_id and the payload of that row.
//
// Suppose that the inbox has a row with the id "42", and another event arrives with that id and a different payload. The handler runs for
// it. Its row cannot have the id "42" too, so it gets a spare id: "derived:" and a hash of id, topic and payload. A duplicate of this second
// event gets the same spare id, and is dropped. The handler always sees "42".

import (
	"context"
	"crypto/sha256"
	"database/sql"
	_ "embed"
	"errors"

	"github.com/google/uuid"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/format/header"
)

//go:embed sql/row_of_id.sql
var rowOfIDSQL string

// rowID is what one delivery knows about the id of its event's row. The id itself is in the delivery.Delivery, and may change.
type rowID struct {
	d     *delivery.Delivery
	table *inboxTable

	key         sameEvent // equal for the event and its certain duplicates
	idMayRepeat bool      // another record with the same id and payload can be another event
	spareID     string    // the id of the row, if another event has taken the event's own
	// uuid is the message's UUID, if the consumer may have stored a row under it in transactional mode.
	uuid string
	// wasFree means that the inbox was asked, and has shown no row of this event.
	wasFree bool
}

// sameEvent is equal for an event and its certain duplicates.
type sameEvent struct {
	id          string
	payloadHash [sha256.Size]byte
}

// mayHaveRow reports whether the event comes from the inbox, or is a dead letter that has returned on its topic.
func mayHaveRow(d *delivery.Delivery) bool {
	e := d.Event()
	return e.Replayed || e.Returned.RecordID != ""
}

// choose decides which records count as duplicates of the identified delivery. If the record's own id is unusable, it also chooses the id
// for its row.
//
// Usually, records with the same id and payload are one event. That is not certain if the record has no usable id, or if its id may
// have been copied from another message (header.MayShareID). Then only a redelivery of the same offset is a duplicate. PostgreSQL's log
// needs no such care, because no two of its events have the same id.
func (r *rowID) choose(d *delivery.Delivery, table *inboxTable) {
	e := d.Event()
	*r = rowID{d: d, table: table, key: sameEvent{e.ID, sha256.Sum256(e.Payload)}}
	if mayHaveRow(d) { // a parked event or a returned dead letter has its row's id already
		return
	}
	_, hasRecord := event.DeliveryFromContext(d.Context())
	inLog := hasRecord && !e.HasDelivery // only PostgreSQL's log has records without an offset
	r.idMayRepeat = !inLog && (d.IDError() != nil || header.MayShareID(e.ID, e.Headers))
	if d.IDError() != nil { // the id cannot be stored, so use the hash that a dead letter would get
		r.key.id = d.ID()
		d.UseRowID(r.key.id)
	} else if d.HasDerivedID() && delivery.KnownByUUID(d.Message) {
		r.uuid = d.Message.UUID
	}
	needsOffset := r.idMayRepeat && e.HasDelivery && !d.HasDerivedID() // a derived id contains the offset already
	if needsOffset {
		r.key.id = header.DeriveID(e.Delivery, e.Payload)
	}
}

func (r *rowID) payloadHash() []byte { return r.key.payloadHash[:] }

// recallSpareID continues with the spare id of an earlier delivery, which is "" if that had none.
func (r *rowID) recallSpareID(id string) {
	r.spareID = id
	if id != "" && !r.d.Event().Replayed { // an event from the inbox has its row's id already
		r.d.UseRowID(id)
	}
}

// useSpareID gives the event another id for its row, because its own is taken. Its certain duplicates get the same spare id.
func (r *rowID) useSpareID() {
	switch e := r.d.Event(); {
	case !r.idMayRepeat: // id, topic and payload identify the event
		r.spareID = header.SpareID(e.ID, e.Delivery.Topic, e.Payload)
	case e.HasDelivery: // only the offset identifies the event
		r.spareID = header.DeriveID(e.Delivery, e.Payload)
	default: // without an offset, no duplicate is certain, so the id is random
		r.spareID = header.DerivedPrefix + header.Digest(uuid.NewString())
	}
	r.d.UseRowID(r.spareID)
}

// ownRow says whether the inbox has a row for this very event.
type ownRow struct {
	found bool
	waits bool // the row is parked or blocked
}

// findOwnRow looks for the inbox row with the event's id. If that row is another event's, or the database cannot encode the id, the event
// gets its spare id, and findOwnRow reports no row. The caller must then ask again under the new id.
func (r *rowID) findOwnRow() (ownRow, error) {
	ctx, cancel := postgres.Settling(r.d.Context())
	defer cancel()
	e := r.d.Event()
	partition := sql.NullInt32{Int32: e.Delivery.Partition, Valid: e.HasDelivery}
	offset := sql.NullInt64{Int64: e.Delivery.Offset, Valid: e.HasDelivery}
	row, err := r.compare(ctx, e.ID, partition, offset)
	// A spare id or a derived id is a hash of this event, so no other event can have it.
	idIsUnique := r.spareID != "" || r.d.HasDerivedID() && e.HasDelivery
	needsEncodableID := err != nil && !idIsUnique && postgres.Unencodable(err)
	isCertainDuplicate := row.sameContent && (row.sameRecord || !r.idMayRepeat)
	switch {
	case errors.Is(err, sql.ErrNoRows):
		return ownRow{}, nil
	case err != nil && !needsEncodableID:
		return ownRow{}, failure.Infrastructure("look up an event's id", err)
	case idIsUnique, isCertainDuplicate, row.erased:
		return ownRow{found: true, waits: row.waits}, nil
	}
	r.useSpareID()
	return ownRow{}, nil
}

// useTransactionalRow looks for a row under the message's UUID, or under the id that replaces it on a second topic. If that row is this very
// record's, the delivery takes its id. Each delivery asks only once.
//
// After a switch between the modes, Kafka delivers some handled records again. Under a derived id, they would look new.
func (r *rowID) useTransactionalRow() error {
	ctx, cancel := postgres.Settling(r.d.Context())
	defer cancel()
	record := r.d.Event().Delivery
	for _, id := range []string{r.uuid, header.TopicID(r.uuid, record.Topic)} {
		row, err := r.compare(ctx, id, record.Partition, record.Offset)
		hasNoRow := errors.Is(err, sql.ErrNoRows) || postgres.Unencodable(err) // no row can have an id that the database cannot encode
		if err != nil && !hasNoRow {
			return failure.Infrastructure("look up an event's UUID", err)
		}
		if row.sameRecord && (row.sameContent || row.erased) {
			r.d.UseRowID(id)
			break
		}
	}
	r.uuid = ""
	return nil
}

// comparison says how an inbox row relates to the event.
type comparison struct {
	sameContent bool // the row has the event's topic and payload
	sameRecord  bool // it has the event's partition and offset
	erased      bool // its payload cannot be compared any more
	waits       bool // it is parked or blocked
}

// compare reads the row with that id. The error is sql.ErrNoRows if there is none.
func (r *rowID) compare(ctx context.Context, id string, partition, offset any) (row comparison, err error) {
	e := r.d.Event()
	err = postgres.QueryRow(ctx, r.table.db, r.table.statement(rowOfIDSQL), e.Consumer, id, e.Delivery.Topic, r.payloadHash(), partition, offset).
		Scan(&row.sameContent, &row.sameRecord, &row.erased, &row.waits)
	return row, err
}
