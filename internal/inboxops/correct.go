package inboxops

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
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
	"github.com/lib/pq"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/inbox"
)

var (
	//go:embed sql/correction_source.sql
	correctionSourceSQL string
	//go:embed sql/correction_store.sql
	correctionStoreSQL string
)

var (
	// ErrUnchanged means that a correction has the same payload as the original. Use a replay to handle that payload again.
	ErrUnchanged = errors.New("the payload is the original's: replay it instead")
	// ErrInvalidPayload means that the validator of a correction refused its payload.
	ErrInvalidPayload = errors.New("invalid payload")

	// errDryRun makes the transaction of a dry run roll back. It never reaches the caller.
	errDryRun = errors.New("dry run")
)

// Correction is a changed payload for an event that a consumer could not handle.
type Correction struct {
	Ref

	// Payload replaces the original payload. Nil makes a tombstone.
	Payload []byte
	// NewID is the event_id of the correction. The default is a fresh UUIDv7.
	NewID string
	// Topic receives the correction. The default is the original's topic.
	Topic string
	// Version returns the correction's aggregate_version, inside the transaction that writes it. Nil keeps the original's version.
	// Set it if the outbox still has the original, because an outbox refuses a second event with the same version.
	Version func(ctx context.Context, tx *sql.Tx, aggregateType, aggregateID string) (int64, error)
	// Validator checks Payload before anything is written. It is optional.
	Validator PayloadValidator
	// DryRun reports what would change and rolls everything back.
	DryRun bool
}

// Validate returns an error that names every invalid field.
func (c Correction) Validate() error {
	var errs []error
	if c.NewID != "" {
		errs = append(errs, naming.ValidateID(c.NewID))
	}
	if c.NewID == c.EventID && c.NewID != "" {
		errs = append(errs, errors.New("NewID is the original's"))
	}
	if c.Topic != "" {
		errs = append(errs, naming.ValidateTopic(c.Topic))
	}
	if c.Validator != nil {
		if err := c.Validator.Validate(c.Payload); err != nil {
			errs = append(errs, fmt.Errorf("%w: %w", ErrInvalidPayload, err))
		}
	}
	return errors.Join(errs...)
}

// Corrected is what Correct did, or would do.
type Corrected struct {
	EventID          string // the correction's id; in a dry run, it is empty unless you have set NewID
	Topic            string
	AggregateVersion int64 // the correction's version, or 0 if it has no aggregate
	Diff             PayloadDiff
	// InboxOnly means that this outbox does not write Topic. The correction then waits in the consumer's inbox, and is not published.
	InboxOnly bool
}

// PayloadValidator checks a payload, for example against a compiled schema.
type PayloadValidator interface {
	Validate(payload []byte) error
}

// Correct replaces a dead, parked or blocked event with another event that has a changed payload. One transaction publishes the
// correction, marks the original as superseded and writes an audit row. Events that the original blocked continue.
//
// The correction keeps the original's metadata, including aggregate and record key. It gets its own event_id and names the
// original in event.CorrectsIDKey. Every consumer of the topic receives it. A consumer that has handled the original or another
// correction of it skips it. Any other consumer handles it, and then no longer handles the original.
//
// If this outbox does not write the original's topic, nothing is published there. The correction takes the original's place in this
// consumer's inbox, and a Subscriber emits it.
//
// The publisher must write in the transaction of the message's context, as outbox.NewContextPublisher does. A dry run needs the
// publisher too: it does all the work and rolls back, so it fails where a real run would. Payloads appear neither in errors nor
// in the audit.
//
// Correct returns ErrNotFound, ErrNotOpen, ErrCalling, ErrUnchanged, ErrInvalidPayload or the publisher's error.
func (s *Store) Correct(ctx context.Context, c Correction, publisher message.Publisher, by By) (Corrected, error) {
	err := errors.Join(c.Validate(), ValidateBy(by))
	if publisher == nil {
		err = errors.Join(errors.New("the publisher is missing"), err)
	}
	if err != nil {
		return Corrected{}, fmt.Errorf("inbox: correct: %w", err)
	}
	givenID := c.NewID
	if givenID == "" {
		c.NewID = uuid.Must(uuid.NewV7()).String()
	}
	corrected, err := s.correct(ctx, c, publisher, by)
	if err != nil {
		return Corrected{}, fmt.Errorf("inbox: correct: %w", err)
	}
	if c.DryRun {
		corrected.EventID = givenID // a real run would generate another id
	}
	return corrected, nil
}

// correct is the work of Correct, for a valid Correction that has its NewID.
func (s *Store) correct(ctx context.Context, c Correction, publisher message.Publisher, by By) (corrected Corrected, err error) {
	original, corrected, err := s.planCorrection(ctx, c)
	if err != nil {
		return Corrected{}, err
	}
	var (
		payloadHash []byte
		keyHash     []byte
		isOwnTopic  bool
	)
	err = postgres.QueryRow(ctx, s.db, s.SQL(correctionSourceSQL), c.Consumer, c.EventID, original.ownID()).Scan(&payloadHash, &keyHash, &isOwnTopic)
	if err != nil {
		return Corrected{}, err
	}
	corrected.InboxOnly = corrected.Topic == original.Topic && !isOwnTopic
	replaced := []header.Original{{EventID: original.ownID(), Row: c.EventID, Topic: original.Topic, PayloadHash: payloadHash}}
	earlier, _ := header.CorrectionOf(original.Headers) // empty unless the original is a correction too
	link, err := json.Marshal(header.Correction{ID: c.NewID, Originals: append(replaced, earlier.Originals...)})
	if err != nil {
		return Corrected{}, err
	}
	// The detail goes into the audit row. It has only sizes, because a payload may have personal data.
	detail, err := json.Marshal(map[string]any{
		"corrected_by": c.NewID, "destination": corrected.Topic, "old_bytes": corrected.Diff.OldBytes, "new_bytes": corrected.Diff.NewBytes,
	})
	if err != nil {
		return Corrected{}, err
	}
	// operate runs the function in a transaction, and repeats it after a deadlock, for example.
	err = s.operate(ctx, func(ctx context.Context, tx *sql.Tx) error {
		// The original was read before this transaction, but is still current. A row's content changes only when the row becomes done,
		// and closeEvents leaves such a row alone.
		msg := original.correctedBy(c)
		msg.Metadata[header.CorrectionKey] = string(link)
		if err := c.setVersion(ctx, tx, msg); err != nil {
			return err
		}
		// Another producer may have written an invalid version. The publisher refuses it below.
		corrected.AggregateVersion, _ = strconv.ParseInt(msg.Metadata[event.AggregateVersionKey], 10, 64)
		if corrected.InboxOnly { // before the original is closed, or the key's next event would become due first
			if err := s.storeCorrection(ctx, tx, c, msg.Metadata, original.Topic, keyHash); err != nil {
				return err
			}
		}
		consumers, eventIDs := pq.Array([]string{c.Consumer}), pq.Array([]string{c.EventID})
		const finalState, auditAction = "superseded", "inbox.correct"
		closed, err := s.closeEvents(ctx, tx, consumers, eventIDs, finalState, c.NewID, by, auditAction, string(detail))
		switch {
		case err != nil:
		case len(closed) == 0:
			err = ErrNotOpen
		case corrected.InboxOnly:
			err = s.ReleaseKey(ctx, tx, c.Consumer, original.Topic, keyHash) // closing a dead letter releases no key
		default:
			msg.SetContext(ctx) // ctx carries tx, so the publisher writes in this transaction
			err = publisher.Publish(corrected.Topic, msg)
		}
		if err != nil {
			return err
		}
		if c.DryRun {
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
func (s *Store) planCorrection(ctx context.Context, c Correction) (DeadLetter, Corrected, error) {
	d, err := s.Show(ctx, c.Consumer, c.EventID)
	if err != nil {
		return DeadLetter{}, Corrected{}, err
	}
	if !isOpen(d.State) {
		return DeadLetter{}, Corrected{}, fmt.Errorf("%w: it is %s", ErrNotOpen, d.State)
	}
	sameKind := (d.Payload == nil) == (c.Payload == nil) // for bytes.Equal, a tombstone equals an empty payload
	if sameKind && bytes.Equal(d.Payload, c.Payload) {
		return DeadLetter{}, Corrected{}, ErrUnchanged
	}
	return d, Corrected{EventID: c.NewID, Topic: cmp.Or(c.Topic, d.Topic), Diff: DiffPayloads(d.Payload, c.Payload)}, nil
}

// storeCorrection puts a correction into the inbox, in the place of its original among the waiting events of its key. Release that key
// afterwards.
func (s *Store) storeCorrection(ctx context.Context, tx *sql.Tx, c Correction, metadata message.Metadata, topic string, keyHash []byte) error {
	headers, err := inbox.Event{Headers: metadata}.StoredHeaders()
	if err != nil {
		return err
	}
	if keyHash != nil {
		if _, err := tx.ExecContext(ctx, s.SQL(refillKeysSQL), c.Consumer, topic, pq.ByteaArray{keyHash}); err != nil {
			return err
		}
	}
	hash := sha256.Sum256(c.Payload)
	stored, err := postgres.Affected(tx.ExecContext(ctx, s.SQL(correctionStoreSQL),
		c.Consumer, c.EventID, c.NewID, postgres.Nullable(c.Payload), hash[:], string(headers), postgres.Nullable(keyHash)))
	if err == nil && stored == 0 {
		return fmt.Errorf("%w: consumer %q has an event with the id %q already: choose another", event.ErrInvalid, c.Consumer, c.NewID)
	}
	return err
}

// setVersion sets the aggregate_version of msg, if the caller gave Correction.Version and the event has an aggregate.
func (c Correction) setVersion(ctx context.Context, tx *sql.Tx, msg *message.Message) error {
	aggregateType, id := msg.Metadata[event.AggregateTypeKey], msg.Metadata[event.AggregateIDKey]
	if c.Version == nil || aggregateType == "" || id == "" {
		return nil
	}
	version, err := c.Version(ctx, tx, aggregateType, id)
	msg.Metadata[event.AggregateVersionKey] = strconv.FormatInt(version, 10)
	return err
}

// correctedBy returns the message of a correction: the original d with another id and payload. It drops the metadata that applied
// only to the original's delivery, such as its delay.
func (d DeadLetter) correctedBy(c Correction) *message.Message {
	msg := message.NewMessage(c.NewID, c.Payload)
	maps.Copy(msg.Metadata, d.Headers)
	delete(msg.Metadata, "_watermill_message_uuid") // Watermill's Kafka marshaler adds its own
	delete(msg.Metadata, event.UUIDKey)
	delete(msg.Metadata, event.DeliverAtKey)
	delete(msg.Metadata, delay.DelayedUntilKey)
	delete(msg.Metadata, delay.DelayedForKey)
	msg.Metadata[event.CorrectsIDKey] = d.ownID()
	msg.Metadata[event.IDKey] = c.NewID
	// The correction must have the original's record key, to keep its partition. If the metadata would give it another key, name the
	// key explicitly. Metadata can hold only text.
	key, hasKey := event.Key(msg)
	keyDiffers := d.Key != nil && (!hasKey || key != string(d.Key))
	if keyDiffers && postgres.IsText(string(d.Key)) {
		msg.Metadata[event.PartitionKeyKey] = string(d.Key)
	}
	return msg
}

// ownID returns the id by which other consumers know the event. That is not always the id of its inbox row.
func (d DeadLetter) ownID() string { return cmp.Or(d.Headers[event.IDKey], d.EventID) }
