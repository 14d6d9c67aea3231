package inboxstore

import (
	"bytes"
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strconv"

	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/kind"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/outbox"
)

//go:embed sql/correction_source.sql
var correctionSourceSQL string

var (
	// ErrUnchanged means that a correction has the same payload as the original. Use a replay to handle that payload again.
	ErrUnchanged = kind.Conflict.New("the payload is the original's: replay it instead")

	// errDryRun makes the transaction of a dry run roll back. It never reaches the caller.
	errDryRun = errors.New("dry run")
)

// ParseVersion reads a Correction.Version as an operator types it.
func ParseVersion(text string) (int64, error) {
	if text == "next" {
		return admintype.NextVersion, nil
	}
	version, err := strconv.ParseInt(text, 10, 64)
	if err != nil || version < 1 {
		return 0, kind.Invalid.Mark(fmt.Errorf(`%q must be a positive number or "next"`, text))
	}
	return version, nil
}

// Correct replaces a dead, parked or blocked event, as admin.Client.Correct describes. One transaction publishes the correction, marks the
// original as superseded and writes an audit row. If the original is parked or blocked, the same transaction stores the correction in
// its place, with its aggregate version. A Subscriber emits it there, and the published copy is a duplicate.
//
// A dry run does all the work and rolls back, so it fails where a real run would. Correct returns ErrNotFound, ErrNotOpen, ErrCalling,
// ErrUnchanged or the outbox's error.
func (s *Store) Correct(ctx context.Context, c admintype.Correction, by inbox.By, dryRun bool) (admintype.Corrected, error) {
	publisher, err := outbox.NewContextPublisher(outbox.PublisherConfig{Schema: s.Schema(), MaxRecordBytes: s.config.MaxRecordBytes}, nil)
	if err := errors.Join(err, inbox.ValidateBy(by)); err != nil {
		return admintype.Corrected{}, failed("correct", err)
	}
	givenID := c.NewID
	c.NewID = cmp.Or(givenID, uuid.Must(uuid.NewV7()).String())
	corrected, err := s.correct(ctx, c, publisher, by, dryRun)
	if dryRun {
		corrected.EventID = givenID // a real run would generate another id
	}
	if err := errors.Join(err, publisher.Close()); err != nil {
		return admintype.Corrected{}, failed("correct", err)
	}
	return corrected, nil
}

// correct is the work of Correct, for a Correction that has its NewID.
func (s *Store) correct(ctx context.Context, c admintype.Correction, publisher message.Publisher, by inbox.By, dryRun bool) (admintype.Corrected, error) {
	original, corrected, err := s.planCorrection(ctx, c)
	if err != nil {
		return admintype.Corrected{}, err
	}
	// The detail goes into the audit row. It has only sizes, because a payload may have personal data.
	detail, err := json.Marshal(map[string]any{
		"corrected_by": c.NewID, "destination": corrected.Topic, "old_bytes": corrected.Diff.OldBytes, "new_bytes": corrected.Diff.NewBytes,
	})
	if err != nil {
		return admintype.Corrected{}, err
	}
	// operate runs the function in a transaction, and repeats it after a deadlock, for example.
	err = s.operate(ctx, func(ctx context.Context, tx *sql.Tx) error {
		// The original's content was read before this transaction, but is still current. It changes only when the row becomes done.
		from, err := s.lockOriginal(ctx, tx, original)
		if err != nil {
			return err
		}
		msg, err := correctionOf(original, c, from.payloadHash)
		if err != nil {
			return err
		}
		if err := s.setVersion(ctx, tx, msg, c.Version); err != nil {
			return err
		}
		corrected.AggregateVersion = header.VersionOf(msg.Metadata) // the publisher refuses another producer's invalid version below
		sameTopic := corrected.Topic == original.Topic
		corrected.InboxOnly = sameTopic && !from.isOwnTopic
		stores := corrected.InboxOnly || sameTopic && from.state != inbox.StateDead && from.arrivesAsItIs(original, msg)
		corrected.Overtaken = from.state == inbox.StateDead || !stores
		if stores { // before the original is closed, or the key's next event would become due first
			if err := s.storeCorrection(ctx, tx, original, msg, from.keyHash, !corrected.InboxOnly); err != nil {
				return err
			}
		}
		consumers, eventIDs := refColumns([]inbox.Ref{c.Ref})
		const finalState, auditAction = "superseded", "inbox.correct"
		if _, err := s.closeEvents(ctx, tx, consumers, eventIDs, finalState, c.NewID, by, auditAction, string(detail)); err != nil {
			return err
		}
		if stores { // closing an event that was not parked releases no key
			if err := s.ReleaseKey(ctx, tx, c.Consumer, original.Topic, from.keyHash); err != nil {
				return err
			}
		}
		if !corrected.InboxOnly {
			if err := undoDecoding(original, msg, from.headers); err != nil {
				return err
			}
			msg.SetContext(ctx) // ctx carries tx, so the publisher writes in this transaction
			if err := publisher.Publish(corrected.Topic, msg); err != nil {
				return err
			}
		}
		if dryRun {
			return errDryRun
		}
		return nil
	})
	if errors.Is(err, errDryRun) {
		err = nil
	}
	return corrected, err
}

// planCorrection reads the original and says what would change.
func (s *Store) planCorrection(ctx context.Context, c admintype.Correction) (inbox.DeadLetter, admintype.Corrected, error) {
	d, err := s.Show(ctx, c.Consumer, c.EventID)
	if err != nil {
		return inbox.DeadLetter{}, admintype.Corrected{}, err
	}
	if !isOpen(d.State) {
		return inbox.DeadLetter{}, admintype.Corrected{}, fmt.Errorf("%w: it is %s", ErrNotOpen, d.State)
	}
	sameKind := (d.Payload == nil) == (c.Payload == nil) // for bytes.Equal, a tombstone equals an empty payload
	if sameKind && bytes.Equal(d.Payload, c.Payload) {
		return inbox.DeadLetter{}, admintype.Corrected{}, ErrUnchanged
	}
	return d, admintype.Corrected{EventID: c.NewID, Topic: cmp.Or(c.Topic, d.Topic), Diff: DiffPayloads(d.Payload, c.Payload)}, nil
}

// source is the result of correction_source.sql.
type source struct {
	state                string
	payloadHash, keyHash []byte
	isOwnTopic           bool
	isDecoded            bool   // the consumer has got other bytes than were published
	headers              []byte // as stored
}

// lockOriginal keeps the original's state from changing until tx ends.
func (s *Store) lockOriginal(ctx context.Context, tx *sql.Tx, original inbox.DeadLetter) (from source, err error) {
	err = tx.QueryRowContext(ctx, s.SQL(correctionSourceSQL), original.Consumer, original.EventID, ownID(original)).
		Scan(&from.state, &from.payloadHash, &from.keyHash, &from.isOwnTopic, &from.isDecoded, &from.headers)
	if errors.Is(err, sql.ErrNoRows) || err == nil && !isOpen(from.state) {
		err = ErrNotOpen
	}
	return from, err
}

// arrivesAsItIs reports whether the consumer will recognise the published correction as a duplicate of a stored one. It will not if its
// Unmarshaler changes the payload, or if it takes the message for a poison message, whose id may repeat.
func (from source) arrivesAsItIs(original inbox.DeadLetter, correction *message.Message) bool {
	return !from.isDecoded && original.ErrorClass != inbox.ClassUndecodable && !header.MayShareID(correction.UUID, correction.Metadata)
}

// storeCorrection puts a correction into the inbox, in the place of its original among the waiting events of its key. Release that key
// afterwards. If the correction is published too, its own aggregate version serves only the outbox.
func (s *Store) storeCorrection(ctx context.Context, tx *sql.Tx, original inbox.DeadLetter, msg *message.Message, keyHash []byte, published bool) (err error) {
	e := inbox.Event{
		Consumer: original.Consumer, ID: msg.UUID, Payload: msg.Payload, Headers: msg.Metadata,
		Delivery: event.Delivery{Topic: original.Topic, Key: original.Key},
	}
	if original.RecordTime != nil {
		e.Delivery.Timestamp = *original.RecordTime
	}
	if published {
		if e.Headers, err = header.InPlaceOf(e.Headers, original.Headers[event.AggregateVersionKey]); err != nil {
			return err
		}
	}
	stored, err := s.StoreInPlaceOf(ctx, tx, e, original.EventID, keyHash)
	if err == nil && !stored {
		return fmt.Errorf("%w: consumer %q has an event with the id %q already: choose another", event.ErrInvalid, e.Consumer, e.ID)
	}
	return err
}

// setVersion sets the aggregate_version of msg, if there is a Correction.Version and the event has an aggregate.
func (s *Store) setVersion(ctx context.Context, tx *sql.Tx, msg *message.Message, version int64) (err error) {
	aggregateType, id := msg.Metadata[event.AggregateTypeKey], msg.Metadata[event.AggregateIDKey]
	if version == 0 || aggregateType == "" || id == "" {
		return nil
	}
	if version == admintype.NextVersion {
		version, err = outbox.Tables{Schema: s.Schema()}.NextVersion(ctx, tx, aggregateType, id)
	}
	msg.Metadata[event.AggregateVersionKey] = strconv.FormatInt(version, 10)
	return err
}

// correctionOf returns the message of a correction: the original d with another id and payload. It drops the metadata that applied
// only to the original's delivery, such as its delay. payloadHash is that of the original's row.
func correctionOf(d inbox.DeadLetter, c admintype.Correction, payloadHash []byte) (*message.Message, error) {
	msg := message.NewMessage(c.NewID, c.Payload)
	maps.Copy(msg.Metadata, d.Headers)
	delete(msg.Metadata, "_watermill_message_uuid") // Watermill's Kafka marshaler adds its own
	delete(msg.Metadata, event.UUIDKey)
	delete(msg.Metadata, event.DeliverAtKey)
	delete(msg.Metadata, delay.DelayedUntilKey)
	delete(msg.Metadata, delay.DelayedForKey)
	if wasRequeued := header.FailedOn(d.Headers) == d.Topic; wasRequeued {
		delete(msg.Metadata, header.PoisonedTopicKey)
	}
	earlier, _ := header.CorrectionOf(d.Headers) // empty unless the original is a correction too
	replaced := header.Original{
		EventID: ownID(d), Row: d.EventID, Topic: d.Topic, PayloadHash: payloadHash, Version: cmp.Or(earlier.Version, header.VersionOf(d.Headers)),
	}
	link, err := json.Marshal(header.Correction{ID: c.NewID, Originals: append([]header.Original{replaced}, earlier.Originals...)})
	if err != nil {
		return nil, err
	}
	msg.Metadata[header.CorrectionKey] = string(link)
	msg.Metadata[event.CorrectsIDKey] = ownID(d)
	msg.Metadata[event.IDKey] = c.NewID
	// The correction must have the original's record key, to keep its partition. If the metadata would give it another key, name the
	// key explicitly. Metadata can hold only text.
	key, hasKey := event.Key(msg)
	keyDiffers := d.Key != nil && (!hasKey || key != string(d.Key))
	if keyDiffers && postgres.IsText(string(d.Key)) {
		msg.Metadata[event.PartitionKeyKey] = string(d.Key)
	}
	return msg, nil
}

// ownID returns the id by which other consumers know the event. That is not always the id of its inbox row.
func ownID(d inbox.DeadLetter) string { return cmp.Or(d.Headers[event.IDKey], d.EventID) }
