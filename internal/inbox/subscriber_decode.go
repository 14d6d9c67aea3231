package inbox

// This file handles the replay of a record that could not be decoded, for example while a schema was missing. Its dead letter is a
// raw row: it has the record's bytes, under an id that was derived from the record, because the event's own id was unreadable.
//
// If the record can be decoded at its replay, the subscription does not emit it at once. Deduplication, reconciliation and erasure
// all look for a row under the event's own id. So the subscription first stores the event as an ordinary parked one, and the next
// claim delivers that.

import (
	"crypto/sha256"
	"database/sql"
	_ "embed"
	"errors"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/process/outage"
	"github.com/millrace-go/millrace/internal/transport"
)

var (
	//go:embed sql/decoded_insert.sql
	decodedInsertSQL string
	//go:embed sql/decoded_finish.sql
	decodedFinishSQL string
	//go:embed sql/decoded_in_place.sql
	decodedInPlaceSQL string
)

var decodedUnstored = outage.Lines{
	Begins: "A replayed record is decoded, but cannot be stored; trying again",
	Lasts:  "Decoded records still cannot be stored",
}

// decoding is the part of a subscription that decodes replayed raw records.
type decoding struct {
	*setup
	decoder       transport.Decoder   // decodes a record as the topic's subscriber does; may be nil
	waiting       transport.Undecoded // shows operators the records whose decoder asks to wait; set if decoder is
	noTransaction bool                // the consumer has NoTransaction

	undecoded outage.Log // logs while the decoder asks to wait
	unstored  outage.Log // logs while decoded events cannot be stored
}

// decodeAgain tries to decode the record of a raw row. If that succeeds or must be tried later, it returns the answer, and no
// message is emitted.
//
// answered is false if the caller must emit the message: the row is not raw, or the record is still undecodable. In the second
// case, the consumer makes it a dead letter again.
func (s *decoding) decodeAgain(raw claimed) (a answer, answered bool) {
	d, _ := event.DeliveryFromContext(raw.msg.Context())
	isRaw := d.Undecodable != nil
	canDecode := s.decoder != nil && d.Offset != transport.Nowhere
	if !isRaw || !canDecode {
		return answer{}, false
	}
	msg, err := s.decoder(raw.msg, d, s.noTransaction)
	d.Undecodable = err
	if wait, asked := transport.DecodeLater(err); !asked {
		s.waiting.Forget(raw.id)
	} else if !s.waiting.Waits(nil, raw.msg, d) {
		s.undecoded.Failed(s.logger, transport.DecodingWaits, err, raw.logged.Fields())
		return answer{claimed: raw, nacked: true, wait: wait}, true
	}
	if err != nil { // the new dead letter should have the decoder's present error
		raw.msg.SetContext(event.ContextWithDelivery(raw.msg.Context(), d))
		return answer{}, false
	}
	if err = s.storeDecoded(raw, d, msg); err != nil {
		s.unstored.Failed(s.logger, decodedUnstored, err, raw.logged.Fields())
	}
	// An ack makes the loop claim at once, and so find the stored event. After a nack, the raw row is tried again later.
	return answer{claimed: raw, acked: err == nil, nacked: err != nil}, true
}

// storeDecoded stores the event that the record of a raw row has turned out to be. msg is the decoded record. There are three
// cases:
//   - Usually the event gets a parked row under its own id, and the raw row is finished.
//   - If the event has a row already, because its record was delivered again meanwhile, only the raw row is finished.
//   - If the event's id is invalid, belongs to another event, or is the raw row's id, the raw row gets the decoded content.
func (s *decoding) storeDecoded(raw claimed, d event.Delivery, msg *message.Message) error {
	header.Unpack(msg) // restores metadata that the producer has packed into one header
	msg.Metadata[event.UUIDKey] = msg.UUID
	e := Event{Consumer: s.config.Consumer, ID: msg.Metadata[event.IDKey], Headers: msg.Metadata, Source: header.RemainderOf(msg.Context()).Source}
	// A record without an event_id is known by its UUID or by a derived id, depending on whether the consumer has NoTransaction. That
	// setting can change. So if the record was delivered again meanwhile, its row may have either id. otherID is the one that e lacks.
	otherID := msg.UUID
	if otherID == e.ID {
		otherID = header.DeriveID(d, msg.Payload)
	}
	if naming.ValidateID(e.ID) != nil {
		e.ID = raw.id
	}
	// If no producer has chosen the id, two different events may share it, and even their payload. An existing row then counts as this
	// event's only if it has the same partition and offset.
	sameRecordOnly := s.noTransaction && header.MayShareID(e.ID, e.Headers)
	hash, payload := sha256.Sum256(msg.Payload), postgres.Nullable(msg.Payload)
	ctx, cancel := s.life.forStatement()
	defer cancel()
	// writeRows returns sql.ErrNoRows if the raw row is no longer parked under this claim.
	writeRows := func(tx *sql.Tx, e Event) error {
		headers, err := e.StoredHeaders()
		if err != nil {
			return err
		}
		// Settle sets e.ascii for another try, after the database's encoding has refused a character. It may have been in otherID.
		unusable := e.ascii || naming.ValidateID(otherID) != nil
		if unusable || otherID == raw.id {
			otherID = ""
		}
		// Step 1: give the event a row, unless it has one. The statement returns that row's id, which may be otherID.
		var added bool // the row is new
		args := append(settleArgs(e), otherID, hash[:], payload, string(headers), raw.id, raw.claim)
		if err := tx.QueryRowContext(ctx, s.store.SQL(decodedInsertSQL), args...).Scan(&e.ID, &added); err != nil {
			return err
		}
		// Step 2: finish the raw row, if another row now has the event.
		key := recordKey{consumer: e.Consumer}
		err = tx.QueryRowContext(ctx, s.store.SQL(decodedFinishSQL), e.Consumer, raw.id, e.ID, hash[:], !sameRecordOnly).Scan(&key.topic, &key.hash)
		switch {
		case errors.Is(err, sql.ErrNoRows): // no other row has the event, so the raw row must take it
			_, err = tx.ExecContext(ctx, s.store.SQL(decodedInPlaceSQL), e.Consumer, raw.id, payload, string(headers))
		case err == nil && !added: // no new row has taken the raw row's place as the key's parked event
			err = s.store.releaseFollower(ctx, tx, key)
		}
		return err
	}
	_, err := s.store.Settle(ctx, e, "store a decoded record", func(tx *sql.Tx, e Event) (Outcome, error) {
		err := writeRows(tx, e)
		claimLost := errors.Is(err, sql.ErrNoRows) // the raw row is no longer this subscription's, so nothing is left to do
		if err != nil && !claimLost {
			return 0, infrastructure("store a decoded record", err)
		}
		return Applied, nil
	})
	return err
}
