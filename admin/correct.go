package admin

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/inboxstore"
	"github.com/millrace-go/millrace/internal/admin/inspection"
	"github.com/millrace-go/millrace/outbox"
)

// NextVersion is the Correction.Version that is one more than the aggregate's last, as outbox.NextVersion counts it. A writer that
// sets its own versions would use that number again, so give it a free number instead.
const NextVersion = -1

// Correction is a changed payload for an event that a consumer could not handle.
type Correction struct {
	// Event names the original, which must be dead, parked or blocked.
	Event inbox.Ref
	// Payload replaces the original's. Nil makes a tombstone.
	Payload []byte
	// NewID is the event_id of the correction. The default is a fresh UUIDv7.
	NewID string
	// Topic receives the correction. The default is the original's topic.
	Topic string
	// Version is the correction's aggregate_version, or NextVersion. The default is the original's. Set it if this outbox has the
	// original, because an outbox refuses a second event with the same version.
	Version int64
	// Validator checks Payload, for example against a schema. It is optional.
	Validator interface{ Validate(payload []byte) error }
}

// Validate returns an error that names every invalid field.
func (c Correction) Validate() error {
	err := inboxstore.Correction{Ref: c.Event, Payload: c.Payload, NewID: c.NewID, Topic: c.Topic, Validator: c.Validator}.Validate()
	if c.Version < NextVersion {
		err = errors.Join(err, fmt.Errorf("Version %d must be positive, or NextVersion", c.Version))
	}
	return err
}

// Correct replaces a failed event with another that has a changed payload. One transaction publishes the correction and closes the
// original as superseded, so you need no replay. The correction takes the place of a parked or blocked original in its key's order.
//
// The correction keeps the original's metadata, and names the original in event.CorrectsIDKey. Every consumer of the topic receives
// it. One that has handled the original skips it, and any other handles it instead. If this outbox does not write the topic, only
// this consumer's inbox gets the correction.
//
// Payloads appear neither in errors nor in the audit. If the payload is the original's, or its version is taken, the error has the
// kind Conflict.
func (c *Client) Correct(correction Correction) Change[admintype.Corrected] {
	change := ofOne(correction.Validate(), func(ctx context.Context, by inbox.By, dryRun bool) (admintype.Corrected, error) {
		publisher, err := outbox.NewContextPublisher(outbox.PublisherConfig{Schema: c.config.Schema, MaxRecordBytes: c.config.MaxRecordBytes}, nil)
		if err != nil {
			return admintype.Corrected{}, err
		}
		corrected, err := c.store.Correct(ctx, inboxstore.Correction{
			Ref: correction.Event, Payload: correction.Payload, NewID: correction.NewID, Topic: correction.Topic,
			Version: c.versioner(correction.Version), DryRun: dryRun,
		}, publisher, by)
		return corrected, errors.Join(err, publisher.Close())
	}, correction.Event.Consumer, correction.Event.EventID, string(correction.Payload), correction.Topic)
	change.explain = func(ctx context.Context, p *Preview[admintype.Corrected]) (err error) {
		p.Warnings, err = inspection.CorrectionWarnings(ctx, c.db, c.config.Schema, c.store, correction.Event, p.Report)
		if err != nil { // the correction itself may need fewer privileges
			p.Warnings = append(p.Warnings, "Cannot check the event's other consumers: "+err.Error())
		}
		return ctx.Err()
	}
	return change
}

func (c *Client) versioner(version int64) func(context.Context, *sql.Tx, string, string) (int64, error) {
	switch version {
	case 0:
		return nil
	case NextVersion:
		return outbox.Tables{Schema: c.config.Schema}.NextVersion
	}
	return func(context.Context, *sql.Tx, string, string) (int64, error) { return version, nil }
}
