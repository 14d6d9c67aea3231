package middleware

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/failure"
	"github.com/millrace-go/millrace/internal/postgres"
	"github.com/millrace-go/millrace/internal/repeats"
)

// repeated names the event of a message for package repeats.
func repeated(db *sql.DB, consumer string, msg *message.Message) (repeats.Event, inbox.Event) {
	e, err := incoming(msg, consumer)
	if err != nil { // the consumer has no valid name
		e = inbox.Event{Headers: msg.Metadata}
	}
	e.ID = buryID(e, msg.UUID, nil)
	return repeats.Event{DB: db, Consumer: e.Consumer, ID: e.ID}, e
}

// logRepeats notes a failed delivery, and names an event that keeps failing. A router does not log every error, and it never says
// that an error repeats.
func logRepeats(logger watermill.LoggerAdapter, db *sql.DB, consumer string, msg *message.Message, err error) {
	key, e := repeated(db, consumer, msg)
	if failing := repeats.Failed(key); failing > 0 {
		logger.Error("Event keeps failing", errors.New(describe(err)), logFields(e, watermill.LogFields{
			"for": failing.Round(time.Second).String(), "message_uuid": escape(cmp.Or(msg.UUID, e.ID), event.MaxIDLength),
		}))
	}
}

// stuck reports whether an event has failed for too long with errors that are no outage, and that use up no attempts.
func (d DeadLetter) stuck(msg *message.Message, err error, doubtful bool) bool {
	if d.DB == nil || d.neverParks {
		return false
	}
	key, _ := repeated(d.DB, d.Consumer, msg)
	if doubtful {
		return repeats.Stuck(key)
	}
	if postgres.State(err) != postgres.LockNotAvailable { // the database has answered, so the earlier failures still count
		repeats.Excuse(key)
	}
	return false
}

// setAside stores a stuck event. It waits in the inbox without a limit, unless Park has one.
func (d DeadLetter) setAside(store *inbox.Store, msg *message.Message, cause error) error {
	e, err := incoming(msg, d.Consumer)
	if err != nil {
		return err
	}
	if e.Returned.Own || d.Park.MaxRounds > 0 && !d.parkable(msg, cause) { // a returned event's row is still dead
		return d.bury(store, msg, cause)
	}
	return d.parkStuck(store, msg, cause)
}

func (d DeadLetter) forget(msg *message.Message) {
	key, _ := repeated(d.DB, d.Consumer, msg)
	repeats.Forget(key)
}

// feedsItself reports whether the record of a dead letter would come back to the consumer, which would then write another.
// Default topics only grow longer, so each circle has a consumer with a Topic of its own.
func (d DeadLetter) feedsItself(e inbox.Event) bool {
	return d.Topic != "" && (d.Topic == e.Delivery.Topic || strings.Contains(e.ID, "dlq:"+e.Consumer+":"))
}

var errFeedsItself = errors.New("the consumer would read its own record: choose a dead-letter topic that does not lead back to it")

// lastFailureKey holds the error of the previous attempt. Only a middleware that leaves its context on the message passes it on, as
// Watermill's Timeout does.
type lastFailureKey struct{}

// attempts handles each attempt that reaches Dedup.
func (d Dedup) attempts(handle func(*message.Message) error) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		ctx := msg.Context()
		if ctx.Err() != nil {
			if last, ok := ctx.Value(lastFailureKey{}).(error); ok {
				return nil, d.notRetried(msg, last)
			}
		}
		err := handle(msg)
		if err == nil {
			return nil, nil
		}
		logRepeats(d.Logger, d.DB, d.Consumer, msg, err)
		if _, limited := ctx.Deadline(); limited {
			msg.SetContext(context.WithValue(ctx, lastFailureKey{}, err))
		}
		return nil, err
	}
}

// notRetried returns the error for a retry whose context has ended with the previous attempt. It must not wrap context.Canceled,
// because a router does not log that. The event has had only one attempt, so it is not given up.
func (d Dedup) notRetried(msg *message.Message, last error) error {
	if event.IsPermanent(last) || inbox.IsInfrastructure(last) {
		return last
	}
	_, e := repeated(d.DB, d.Consumer, msg)
	return failure.Doubt.Explain(fmt.Errorf("middleware: %w: event %q cannot be retried, because Watermill's Timeout has ended its context: "+
		"use middleware.Timeout, or set ResetContextOnRetry in Watermill's Retry and put Drain after PoisonQueue and before Retry: %s",
		inbox.ErrInfrastructure, e.ID, describe(last)))
}
