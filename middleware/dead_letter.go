package middleware

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"strings"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/failure"
	"github.com/millrace-go/millrace/internal/postgres"
	"github.com/millrace-go/millrace/middleware/internal/stock"
)

// maxUnblocked limits the tries of a delivery whose key keeps changing between blocked and free.
const maxUnblocked = 3

// DeadLetter stores a failed message and then acknowledges it. Without DB, it only publishes a dead-letter record through any
// Publisher, as Watermill's PoisonQueue does.
//
// With DB, one transaction stores the whole event in the inbox, ready for a replay, and publishes the record to Topic. Publisher
// must write in the transaction of the message's context, as outbox.NewContextPublisher does. Without Publisher, only the inbox
// row is written. If another delivery has dealt with the event meanwhile, the message is only acknowledged.
//
// With DB, run an inbox.Subscriber for each consumer. It emits parked and replayed events. Even without Park, a replay blocks its
// record key, and DeadLetter stores later messages of that key unchanged behind it. With DB, deliveries also wait here while
// their consumer is paused: see inbox.Store.Pause.
//
// # The record
//
// The record has the original payload and metadata, and the metadata keys of this package:
//   - event_id is "dlq:<consumer>:<event_id>:<n>" for the n-th death. A hash replaces <event_id> if the id would be too long. A
//     random UUID replaces it if the outbox has that id already. That can happen after the inbox row was deleted, or if names
//     contain colons.
//   - original_event_id is the event's own id. Aggregate, version, kind and deliver_at also get the prefix "original_".
//   - The partition key is the original record key if that is text. A binary key is only in key_poisoned.
//   - Error texts are escaped and cut to fit MaxBytes. Row data that database errors quote is removed.
//
// You can put a record back on its event's topic, for example with Watermill's Requeuer. Dedup then restores the event's id and
// metadata. The consumer that wrote the record handles the event again if it is still dead. For other consumers it is a duplicate.
// Do not edit the payload: the record then fails with inbox.ErrPayloadMismatch. Use inbox.Store.Correct instead.
//
// # Events that crash the process
//
// With DB, DeadLetter finds an event whose handler ends the process, for example by a stack overflow or by using all memory. It
// counts the processes that die while they handle the event, without having begun to close. Before the last three of MaxCrashes,
// all other handlers under a DeadLetter wait, so that the event runs alone. It then becomes a dead letter of inbox.ClassCrash.
//
// # Errors
//
// DeadLetter returns an error, so that the message is delivered again, in these cases:
//   - The handler's error is an infrastructure error, and the event is not parked for it: see below.
//   - The delivery's context has ended. The error then also wraps event.ErrNotAttempted.
//   - The dead letter cannot be written. That error is joined to the handler's error.
//
// Publisher may refuse a record with a permanent event.ErrInvalid, for example because it is too large. With DB, DeadLetter logs
// that and still writes the inbox row. It does the same if the record would come back to this consumer.
//
// # Errors that never pass
//
// A serialization failure, a deadlock or a lack of resources in your handler's own statement uses up no attempts. With DB, an event
// that has such errors for 30 s is parked and blocks its key, even without Park. It gets further rounds with Park's delays, and
// becomes a dead letter only after Park.MaxRounds, if you set that. Outages, waits for a lock and your own inbox.ErrInfrastructure
// park nothing. An event whose record Publisher keeps refusing is parked too, unless its own error is permanent.
type DeadLetter struct {
	// DB is the database of the inbox.
	DB *sql.DB
	// Schema is the schema of the inbox. The default is inbox.DefaultSchema.
	Schema string
	// Consumer must equal Dedup.Consumer. The default is the name of the router's handler.
	Consumer string
	// Publisher publishes the record. DeadLetter never closes it.
	Publisher message.Publisher
	// Topic receives the records. The default is the event's topic plus ".dlq". If Kafka would refuse that name, DeadLetter uses a
	// shortened name with a hash.
	Topic string
	// MaxBytes is the size limit for a record. The default is 1,048,588, as in Kafka. Error texts are cut to fit, but the payload
	// never is. Set MaxRecordBytes of an outbox publisher to the same value.
	MaxBytes int
	// Park gives a failed event more rounds before it becomes a dead letter. It needs DB and is off by default.
	Park Park
	// MaxCrashes is how many processes in a row may die while they handle one event. The default is 7, the minimum 4. A SIGKILL
	// looks like a crash, so keep the number above the kills that one slow event may meet. The first crash is usually not counted.
	// NoCrashLimit turns the count off.
	MaxCrashes int
	// Logger gets one error line for each dead letter, and names events that keep failing, without the payload. Nil logs nothing.
	Logger watermill.LoggerAdapter
	// OnDisposed is called on the message's goroutine after a message was stored as parked, blocked or dead. Its panic is logged.
	OnDisposed func(msg *message.Message, d inbox.Disposition)

	neverParks bool // the chain has no DeadLetter of its own, so no inbox.Subscriber would emit a parked event
}

func (d *DeadLetter) setDefaults() {
	d.MaxBytes = cmp.Or(d.MaxBytes, 1_048_588)
	d.MaxCrashes = cmp.Or(d.MaxCrashes, 7)
	d.Park.setDefaults()
	if d.Logger == nil {
		d.Logger = watermill.NopLogger{}
	}
}

// Validate returns an error that names every invalid field.
func (d DeadLetter) Validate() error {
	errs := []error{inbox.Config{Schema: d.Schema}.Validate()}
	if err := d.Park.Validate(); err != nil {
		errs = append(errs, fmt.Errorf("Park: %w", err))
	}
	if d.Park.MaxRounds > 0 && d.DB == nil {
		errs = append(errs, errors.New("Park needs DB"))
	}
	if d.DB == nil && d.Publisher == nil {
		errs = append(errs, errors.New("DB and Publisher are both missing"))
	}
	if d.Consumer != "" {
		errs = append(errs, inbox.ValidateConsumer(d.Consumer))
	}
	if d.MaxCrashes < NoCrashLimit || d.MaxCrashes > 0 && d.MaxCrashes <= crashesAlone {
		errs = append(errs, fmt.Errorf("MaxCrashes: %d is too few: use at least %d, or NoCrashLimit", d.MaxCrashes, crashesAlone+1))
	}
	if d.MaxBytes < 0 {
		errs = append(errs, errors.New("MaxBytes is negative"))
	}
	return errors.Join(errs...)
}

// Middleware is the router middleware. An invalid configuration fails every message, as an infrastructure error.
func (d DeadLetter) Middleware(h message.HandlerFunc) message.HandlerFunc {
	d.setDefaults()
	err := d.Validate()
	var store *inbox.Store
	if err == nil && d.DB != nil {
		store, err = inbox.NewStore(d.DB, inbox.Config{Schema: d.Schema})
	}
	if err != nil {
		return misconfigured("DeadLetter", err)
	}
	handle := newCrashGuard(d, store).middleware(func(msg *message.Message) ([]*message.Message, error) { return d.handle(store, h, msg) })
	return exceptCarriers(h, d.unlessPaused(func(msg *message.Message) ([]*message.Message, error) {
		produced, err := handle(msg)
		if err != nil && stock.DropsNextAttempt(msg.Context(), true) {
			d.Logger.Error("The event is tried again in place", fmt.Errorf("%w: %s", stock.Deduplicator.Misplaced(), describe(err)), nil)
			return insist(handle, msg, err)
		}
		if _, silent := d.Logger.(watermill.NopLogger); err != nil && !silent { // or the line that Dedup would log is used up
			logRepeats(d.Logger, d.DB, d.Consumer, msg, err)
		}
		return produced, loggable(err)
	}))
}

func (d DeadLetter) handle(store *inbox.Store, h message.HandlerFunc, msg *message.Message) ([]*message.Message, error) {
	ctx := msg.Context()
	defer msg.SetContext(ctx)
	original := message.Message{UUID: msg.UUID, Metadata: maps.Clone(msg.Metadata), Payload: msg.Payload} // handlers may change theirs
	original.SetContext(ctx)
	keepOtherHeaders(&original)

	for tries := 1; ; tries++ {
		produced, err := call(h, msg)
		keep := d.bury
		switch {
		case err == nil:
			return produced, nil
		case ctx.Err() != nil:
			return nil, fmt.Errorf("middleware: %w: %w: %w", event.ErrNotAttempted, ctx.Err(), err)
		case errors.Is(err, inbox.ErrBlocked) && store != nil:
			blocked, parkErr := d.parkBehind(store, &original)
			switch {
			case parkErr != nil:
				return nil, errors.Join(err, parkErr)
			case blocked:
				return nil, nil
			case tries == maxUnblocked: // Dedup may be configured with another consumer
				return nil, err
			}
			msg.SetContext(ctx)
			continue // the key has become free
		case inbox.IsInfrastructure(err):
			if errors.Is(err, errStopping) || !d.stuck(&original, err, failure.Doubtful(err)) {
				return nil, err
			}
			keep = d.setAside
		case d.parkable(&original, err):
			keep = d.park
		}
		keepErr := keep(store, &original, err)
		// A parked event runs again, so one that must not run cannot be parked.
		if keepErr != nil && !event.IsPermanent(err) && d.stuck(&original, keepErr, !inbox.IsInfrastructure(keepErr)) {
			keepErr = d.parkStuck(store, &original, errors.Join(err, keepErr))
		}
		if keepErr != nil {
			return nil, errors.Join(err, keepErr)
		}
		return nil, nil
	}
}

const notCopied = "Cannot copy a dead letter to its topic; the inbox still has it"

// bury stores the message as a dead letter. It must finish even if a shutdown starts meanwhile.
func (d DeadLetter) bury(store *inbox.Store, msg *message.Message, cause error) error {
	ctx, cancel := postgres.Settling(msg.Context())
	defer cancel()
	e, death, err := d.death(msg, cause)
	if err != nil {
		return err
	}
	outcome := inbox.Applied
	publish := func(ctx context.Context, tx *sql.Tx, deaths int) error {
		if d.Publisher == nil {
			return nil
		}
		topic := d.topic(e.Delivery.Topic)
		if store != nil && d.feedsItself(e) {
			d.Logger.Error(notCopied, errFeedsItself, logFields(e, watermill.LogFields{"topic": topic}))
			return nil
		}
		record := d.record(msg, e, death, deaths)
		record.SetContext(ctx)
		err := d.publish(ctx, tx, topic, record, deadLetterID(e.Consumer, uuid.NewString(), deaths))
		if store != nil && event.IsPermanent(err) && errors.Is(err, event.ErrInvalid) {
			// The publisher wrote nothing and would refuse the record again. The inbox row still keeps the event.
			d.Logger.Error(notCopied, err, logFields(e, watermill.LogFields{"topic": topic}))
			return nil
		}
		return err
	}
	if store == nil {
		err = publish(ctx, nil, 1)
	} else {
		outcome, err = store.Bury(ctx, e, death, publish)
	}
	if err != nil {
		return fmt.Errorf("middleware: dead letter: %w", err)
	}
	d.forget(msg)
	if outcome == inbox.Applied {
		d.Logger.Error("Event is given up", errors.New(death.LastError), logFields(e, watermill.LogFields{
			"attempts": attempts(ctx, e), "error_class": death.Class,
		}))
		d.disposed(msg, inbox.StateDead, death.Class)
	}
	return nil
}

// publish publishes the record, under spareID if its own id is taken. A taken id always belongs to another death: a record of
// this death would have committed with the inbox row, and Bury would have returned Duplicate.
func (d DeadLetter) publish(ctx context.Context, tx *sql.Tx, topic string, record *message.Message, spareID string) error {
	if tx == nil {
		return d.send(topic, record)
	}
	if _, err := tx.ExecContext(ctx, "savepoint dead_letter_record"); err != nil {
		return err
	}
	err := d.send(topic, record)
	if postgres.State(err) != postgres.UniqueViolation && !postgres.Unencodable(err) {
		return err
	}
	if _, back := tx.ExecContext(ctx, "rollback to savepoint dead_letter_record"); back != nil {
		return errors.Join(err, back)
	}
	if postgres.Unencodable(err) {
		return event.Permanent(fmt.Errorf("%w: the database's encoding cannot store the record: %s", event.ErrInvalid, describe(err)))
	}
	record.UUID, record.Metadata[event.IDKey] = spareID, spareID
	return d.send(topic, record)
}

// send turns a panic of Publisher into an error.
func (d DeadLetter) send(topic string, record *message.Message) error {
	_, err := recovered(func(record *message.Message) ([]*message.Message, error) {
		return nil, d.Publisher.Publish(topic, record)
	}, record)
	return err
}

const (
	deadLetterSuffix   = ".dlq"
	maxTopicPrefix     = 200
	legalTopicAlphabet = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-"
)

// topic returns the dead-letter topic for source. A derived name must be valid in Kafka, or the dead letter could never be
// written.
func (d DeadLetter) topic(source string) string {
	if d.Topic != "" {
		return d.Topic
	}
	if topic := source + deadLetterSuffix; source != "" && event.ValidateTopic(topic) == nil {
		return topic
	}
	legal := strings.Map(func(r rune) rune {
		if strings.ContainsRune(legalTopicAlphabet, r) {
			return r
		}
		return '_'
	}, source)
	return legal[:min(len(legal), maxTopicPrefix)] + "." + digest(source)[:8] + deadLetterSuffix
}
