package delivery

import (
	"cmp"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/repetition"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/delivery/order"
	"github.com/millrace-go/millrace/internal/process/backoff"
)

// ID returns the id of the event's inbox row.
func (d *Delivery) ID() string { return d.stored(nil).ID }

// history names the event for package repetition, which remembers failures across deliveries.
func (d *Delivery) history(db *sql.DB) repetition.Event {
	return repetition.Event{DB: db, Consumer: d.event.Consumer, ID: d.ID()}
}

// logRepeats notes a failure, and names an event that keeps failing. A router does not log every error, and it never says that an
// error repeats.
func logRepeats(logger watermill.LoggerAdapter, db *sql.DB, d *Delivery, err error) {
	if failing := repetition.Failed(d.history(db)); failing > 0 {
		logFailing(logger, d, Describe(err), failing)
	}
}

func logFailing(logger watermill.LoggerAdapter, d *Delivery, text string, failing time.Duration) {
	e := d.stored(nil)
	logger.Error("Event keeps failing", errors.New(text), logFields(e, watermill.LogFields{
		"for": failing.Round(time.Second).String(), "message_uuid": escape(cmp.Or(d.Message.UUID, e.ID), event.MaxIDLength),
	}))
}

// noteFailure notes a failure that has used up no attempt. It is lasting if the event's failures have been doubtful for 30 s. An outage
// is not doubtful, and starts that time again.
func (s *Settler) noteFailure(d *Delivery, err error, doubtful bool) (lasting bool) {
	if s.DB == nil || s.neverParks {
		return false
	}
	if doubtful {
		return repetition.Lasting(d.history(s.DB))
	}
	if postgres.State(err) != postgres.LockNotAvailable { // the database has answered, so the earlier failures still count
		repetition.Excuse(d.history(s.DB))
	}
	return false
}

// forget ends the history of an event that is stored.
func (s *Settler) forget(d *Delivery) { repetition.Forget(d.history(s.DB)) }

// repeatInPlace repeats a failed delivery after growing pauses, until it is settled or stops. err is the failure so far.
func (s *Settler) repeatInPlace(d *Delivery, attempts Attempt, err error) error {
	for failures := 0; err != nil; failures++ {
		select {
		case <-time.After(backoff.Doubled(failures, 10*time.Millisecond, 5*time.Second)):
			err = s.Deliver(d, attempts)
			continue
		case <-d.ctx.Done():
		case <-event.Stopping(d.ctx):
		}
		return fmt.Errorf("%w: %w: %s", errStopping, order.Deduplicator.Misplaced(), Describe(err))
	}
	return nil
}

// InPlace repeats a failed delivery until its event takes effect or is a dead letter. It stands in for the Settler in a user's chain
// that has none, and whose Deduplicator would drop the next delivery. err is the failure so far.
func (f *Effect) InPlace(d *Delivery, attempts Attempt, err error) error {
	settler, invalid := NewSettler(SettlerConfig{DB: f.DB, Schema: f.Schema})
	if invalid != nil {
		return errors.Join(err, invalid)
	}
	settler.pauses, settler.crashes, settler.neverParks = nil, nil, true // the delivery is running already
	return settler.repeatInPlace(d, attempts, err)
}
