package inbox

// The row of an undecodable record has its raw bytes and a derived id. Copies, reconciliation and erasure look for the event's own id. So a
// replay that can decode the record does not emit it. It stores the event as an ordinary parked one, which the next claim finds.

import (
	"context"
	"crypto/sha256"
	"database/sql"
	_ "embed"
	"errors"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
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
	decoder       transport.Decoder // may be nil
	noTransaction bool

	undecoded, unstored outage.Log
}

// decodeAgain answers the message of a raw row itself, unless the record is still undecodable and must become a dead letter again.
func (s *parkedSubscription) decodeAgain(raw claimed) (a answer, answered bool) {
	d, _ := event.DeliveryFromContext(raw.msg.Context())
	if d.Undecodable == nil || d.Offset == transport.Nowhere || s.decoder == nil {
		return answer{}, false
	}
	msg, err := s.decoder(raw.msg, d, s.noTransaction)
	if wait, asked := transport.DecodeLater(err); asked {
		s.undecoded.Failed(s.logger, transport.DecodingWaits, err, raw.logged.Fields())
		return answer{claimed: raw, nacked: true, wait: wait}, true
	}
	d.Undecodable = err
	if err != nil {
		raw.msg.SetContext(event.ContextWithDelivery(raw.msg.Context(), d))
		return answer{}, false
	}
	if err = s.storeDecoded(raw, d, msg); err != nil {
		s.unstored.Failed(s.logger, decodedUnstored, err, raw.logged.Fields())
	}
	return answer{claimed: raw, acked: err == nil, nacked: err != nil}, true
}

// storeDecoded gives the event a row of its own, unless it has one. The event reuses the raw row instead if its id is invalid,
// belongs to another event, or is that row's id.
func (s *parkedSubscription) storeDecoded(raw claimed, d event.Delivery, msg *message.Message) error {
	header.Unpack(msg)
	msg.Metadata[event.UUIDKey] = msg.UUID
	e := Event{Consumer: s.config.Consumer, ID: msg.Metadata[event.IDKey], Headers: msg.Metadata}
	otherID := msg.UUID // a record without an event_id has its UUID in one stage, and a derived id in the other
	if otherID == e.ID {
		otherID = event.DeriveID(d, msg.Payload)
	}
	if event.ValidateID(e.ID) != nil {
		e.ID = raw.id
	}
	onlyItself := s.noTransaction && header.MayShareID(e.ID, e.Headers)
	hash, payload := sha256.Sum256(msg.Payload), postgres.Nullable(msg.Payload)
	ctx, cancel := context.WithTimeout(s.statements, postgres.SettleTimeout)
	defer cancel()
	store := func(tx *sql.Tx, e Event) error {
		headers, err := e.storedHeaders()
		if err != nil {
			return err
		}
		if e.ascii || event.ValidateID(otherID) != nil || otherID == raw.id {
			otherID = ""
		}
		var added bool
		err = tx.QueryRowContext(ctx, s.store.query(decodedInsertSQL),
			append(settleArgs(e), otherID, hash[:], payload, string(headers), raw.id, raw.claim)...).Scan(&e.ID, &added)
		if err != nil {
			return err
		}
		key := recordKey{consumer: e.Consumer}
		err = tx.QueryRowContext(ctx, s.store.query(decodedFinishSQL), e.Consumer, raw.id, e.ID, hash[:], !onlyItself).Scan(&key.topic, &key.hash)
		if errors.Is(err, sql.ErrNoRows) {
			_, err = tx.ExecContext(ctx, s.store.query(decodedInPlaceSQL), e.Consumer, raw.id, payload, string(headers))
		} else if err == nil && !added {
			err = s.store.releaseFollower(ctx, tx, key)
		}
		return err
	}
	_, err := s.store.settle(ctx, e, "store a decoded record", func(tx *sql.Tx, e Event) (Outcome, error) {
		if err := store(tx, e); err != nil && !errors.Is(err, sql.ErrNoRows) { // without a row, the claim is lost
			return 0, infrastructure("store a decoded record", err)
		}
		return Applied, nil
	})
	return err
}
