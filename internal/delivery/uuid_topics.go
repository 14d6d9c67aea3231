package delivery

// This file is for messages whose UUID is their id (message_uuid.go).
//
// A service that passes a message on keeps its UUID. So one UUID on two topics is two events. The first to arrive has the UUID as its id, and
// the inbox refuses the second with inbox.ErrOtherTopic. That one then gets an id of UUID and topic. An ordinary event pays nothing for this.
// Only the first row leads a redelivery to the second, so retention keeps it as long as the second.

import (
	"context"
	"database/sql"
	"sync"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/inbox"
)

// uuidTopics keeps apart the messages of two topics that have one UUID. It is safe for concurrent use.
type uuidTopics struct {
	db     *sql.DB
	schema string
	logger watermill.LoggerAdapter

	reported sync.Once // lets chooseTopicID log only once
}

// chooseTopicID gives the event an id of its own, because a message of another topic has taken its UUID.
//
// Releases up to 0.13.0 store such a message as a mismatch if its payload differs, and an operator may have replayed that dead letter. Its
// row must still be found, or the event would take effect twice.
func (u *uuidTopics) chooseTopicID(d *Delivery) error {
	ctx, cancel := postgres.Settling(d.Context())
	defer cancel()
	e := d.event
	id := header.MismatchID(e.ID, e.Payload) // the id of such a dead letter
	var hasMismatchRow bool
	query := postgres.Statement(hasRowSQL, u.schema)
	if err := postgres.QueryRow(ctx, u.db, query, e.Consumer, id, e.Delivery.Topic).Scan(&hasMismatchRow); err != nil {
		return failure.Infrastructure("look up a message of a second topic", err)
	}
	if !hasMismatchRow {
		id = header.TopicID(e.ID, e.Delivery.Topic)
	}
	u.reported.Do(func() {
		u.logger.Info("A message of another topic has the same UUID, and both take effect", logFields(d.event, nil))
	})
	d.useTopicID(id)
	return nil
}

const hasRowSQL = `select (select topic from {{schema}}.inbox where consumer = (select $1::text) and event_id = $2::text) is not distinct from $3::text`

// notePoisonCopy leaves the original's topic in the row of a poison message, which loses its headers when it is done. The original may
// arrive later, and must not take that row for another event's. So the inbox's duplicate.sql and duplicates_batch.sql read topic_poisoned,
// and count the row for that topic too. uuid is that of e's message.
func (u *uuidTopics) notePoisonCopy(ctx context.Context, tx *sql.Tx, e inbox.Event, uuid string) error {
	from := header.FailedOn(e.Headers)
	sharesOriginalsID := isPoison(e.Headers, e.Delivery.Topic) && (e.ID == uuid || keepsGeneratedID(e))
	if !sharesOriginalsID || !postgres.IsASCII(from) { // a character that the database's encoding lacks would abort the transaction
		return nil
	}
	query := postgres.Statement(notePoisonCopySQL, u.schema)
	if _, err := tx.ExecContext(ctx, query, e.Consumer, e.ID, from); err != nil {
		return failure.Infrastructure("note a poison message", err)
	}
	return nil
}

// keepsGeneratedID reports whether a poison message has its original's generated id. A pipeline's Publisher gives each one its own.
func keepsGeneratedID(e inbox.Event) bool {
	return header.IsGenerated(e.ID, e.Headers) && header.OriginalOf(e.ID, message.Metadata(e.Headers).Get) == ""
}

const notePoisonCopySQL = `update {{schema}}.inbox set headers = jsonb_build_object('topic_poisoned', $3::text) ` +
	`where consumer = (select $1::text) and event_id = $2::text`
