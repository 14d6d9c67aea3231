package inbox

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/process/logkeys"
	"github.com/millrace-go/millrace/internal/transport"
)

// This file turns the row of a claimed event into a message.

// errRaw is the Delivery.Undecodable of an event whose row has only the raw record.
var errRaw = errors.New("only the record's raw bytes are stored, because it could not be decoded: correct the payload")

// claimedRow has the columns that claim.sql, slice_claim.sql and take.sql return for a claimed event.
type claimedRow struct {
	Replayed

	partition             sql.NullInt32
	offset                sql.NullInt64
	recordTime            sql.NullTime
	key, payload, headers []byte

	keyless     bool // the key is null, and not just empty
	tombstone   bool // the payload is null, and not just empty
	undecodable bool // the row has only the record's raw bytes
	attempted   bool // a handler has had the event before

	fingerprint string // of its last error; only claim.sql returns it
}

// columns returns the destinations for Scan, in the order of those statements.
func (r *claimedRow) columns() []any {
	return []any{&r.EventID, &r.Claim, &r.Rounds, &r.Deaths, &r.Attempts, &r.partition, &r.offset, &r.recordTime,
		&r.key, &r.keyless, &r.payload, &r.tombstone, &r.headers, &r.undecodable, &r.attempted}
}

// claimed is an event that this subscription has claimed.
type claimed struct {
	id     string
	claim  int64 // the number of the claim, which every change of the row must name
	msg    *message.Message
	logged logkeys.Event // names the event in the log; emit sets it before a handler can change the metadata
	mark   *replayMark   // links the worker with the event's transaction, which finds it in the context of msg
}

// message builds the message for a row that the subscription s has claimed. Its context tells the consumer's core about the claim,
// about the event's earlier failures, and where the event originally came from.
func (r *claimedRow) message(s *setup) (claimed, error) {
	metadata, extras, err := decodeStoredHeaders(r.headers)
	if err != nil {
		return claimed{}, fmt.Errorf("event %q: %w", r.EventID, err)
	}
	again := extras.again                      // the event took effect before, and was refilled for another run
	payload := Present(r.payload, r.tombstone) // nil only for a tombstone
	source, err := extras.sourceFor(payload)
	if err != nil {
		return claimed{}, fmt.Errorf("event %q: %w", r.EventID, err)
	}
	if source == nil && s.transforms && !r.undecodable { // a refill, a correction or 0.14.0 has stored the event
		source = &header.Source{Lost: true}
	}
	mark := &replayMark{Replayed: r.Replayed, claimLength: s.config.ClaimTime}
	mark.renewed.Store(new(time.Now())) // the age of the claim counts from here
	mark.Consumer, mark.Again = s.config.Consumer, again
	renew := func(ctx context.Context) (stop func()) {
		const noBudget = 0 // no effect begins yet, so the claim needs no time in reserve
		return s.store.keepClaim(ctx, &Event{Consumer: mark.Consumer, ID: mark.EventID, Claim: mark.Claim}, noBudget)
	}
	ctx := WithClaim(s.life.handling, Claim{Failure: failureOf(s, r.fingerprint), Attempted: r.attempted || again, Renew: renew, mark: mark})

	located := r.partition.Valid && r.offset.Valid // false on a broker without offsets
	if located || r.recordTime.Valid {
		key := Present(r.key, r.keyless) // nil only if the column is null
		d := event.Delivery{Topic: s.topic, Partition: r.partition.Int32, Offset: r.offset.Int64, Key: key, Timestamp: r.recordTime.Time}
		if !located {
			d.Partition, d.Offset = transport.Nowhere, transport.Nowhere
		}
		if r.undecodable {
			d.Undecodable = errRaw
		}
		ctx = transport.WithDelivery(ctx, d)
	}
	uuid := header.UUID(metadata, r.EventID)
	msg := message.NewMessageWithContext(header.WithRemainder(ctx, header.Remainder{Source: source}), uuid, payload)
	msg.Metadata = metadata
	return claimed{id: r.EventID, claim: r.Claim, msg: msg, mark: mark}, nil
}
