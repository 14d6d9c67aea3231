package delivery

// Under NoTransaction, only a certain copy is dropped: it has the topic, the event_id and the payload of an inbox row. Any other record
// is handled. If another event has its id, its row gets a spare id, which begins with "derived:".

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/google/uuid"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/consumer/admission"
	"github.com/millrace-go/millrace/internal/consumer/claim"
	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/header"
)

//go:embed sql/row_of_id.sql
var rowOfIDSQL string

// errDue rolls back a transaction that has only asked whether the handler must run.
var errDue = errors.New("the event is due")

// chooseIdentity gives a record without a usable event_id the id of its row, and returns the id that its certain copies share.
//
// A record is a copy only of itself if it has no usable id, because UUIDs repeat, or if other events may share its id. In PostgreSQL's
// log, no two events have the same id.
func (d *Delivery) chooseIdentity() string {
	e, n := &d.event, d.noTx
	if d.mayHaveRow() {
		return e.ID
	}
	_, delivered := event.DeliveryFromContext(d.ctx)
	inLog := delivered && !e.HasDelivery
	n.onlyItself = !inLog && (d.badID != nil || header.MayShareID(e.ID, e.Headers))
	if d.badID != nil {
		d.useRowID(d.stored(nil).ID)
	} else if d.derived && KnownByUUID(d.Message) {
		d.rowUUID = d.Message.UUID
	}
	if n.onlyItself && e.HasDelivery && !d.derived {
		return event.DeriveID(e.Delivery, e.Payload)
	}
	return e.ID
}

// useRowID makes the delivery store its event under that id. The handler still sees the message's own.
func (d *Delivery) useRowID(id string) { d.rowID, d.event.ID, d.badID = id, id, nil }

// useSpareID gives the event another id for its row. Its certain copies get the same.
func (d *Delivery) useSpareID() {
	switch e, memo := d.event, d.noTx.memo; {
	case !d.noTx.onlyItself:
		memo.spareID = header.DerivedPrefix + header.Digest(e.ID, e.Delivery.Topic, string(e.Payload))
	case e.HasDelivery:
		memo.spareID = event.DeriveID(e.Delivery, e.Payload)
	default: // without an offset, no copy is certain
		memo.spareID = header.DerivedPrefix + header.Digest(uuid.NewString())
	}
	d.useRowID(d.noTx.memo.spareID)
}

// chooseIDForNote lets the crash guard see the id of the event's row. If another event has the id, the guard would otherwise
// see a duplicate, and count none of this event's crashes.
func (t *NoTransaction) chooseIDForNote(d *Delivery) {
	notes := t.core.settler.crashes.notes
	if notes != nil && !d.mayHaveRow() && notes.wanted(d.event) && t.config.Outage.Wait(d.ctx) == nil {
		defer d.takeSpare().give()
		if _, err := t.findOwnRow(d); err != nil { // the attempt asks again, and reports the error
			t.core.effect.Logger.Debug("Cannot look up an event's id", logFields(d.event, watermill.LogFields{"error": Describe(err)}))
		}
	}
}

// isDue reports whether the event still needs its handler or its row. Otherwise it is a duplicate. The error may be inbox.ErrBlocked.
func (t *NoTransaction) isDue(d *Delivery) (bool, error) {
	defer d.takeSpare().give()
	switch {
	case d.event.Replayed:
		return t.renewClaim(d.ctx, d.event)
	case d.mayHaveRow():
		return t.askInbox(d)
	case d.noTx.memo.handled:
		return true, nil
	}
	for d.noTx.hadNoRow = true; ; {
		id := d.event.ID
		if isNew, err := t.isNew(d); isNew || err != nil && !postgres.Unencodable(err) {
			return isNew, err
		}
		switch own, err := t.findOwnRow(d); {
		case err != nil:
			return false, err
		case own.found:
			d.noTx.hadNoRow = false
			return t.askInbox(d)
		case d.rowUUID != "":
			if err := t.useSecondStageRow(d); err != nil {
				return false, err
			}
		case d.event.ID == id:
			return false, failure.Infrastructure("ask for an event", inbox.ErrBlocked)
		}
	}
}

// ownRow is the row of an event, or of a certain copy.
type ownRow struct {
	found bool
	waits bool // it is parked or blocked
}

// findOwnRow looks up the event's id. If that is another event's, or the database's encoding lacks it, the event gets its spare id.
func (t *NoTransaction) findOwnRow(d *Delivery) (own ownRow, err error) {
	ctx, cancel := postgres.Settling(d.ctx)
	defer cancel()
	e, n := d.event, d.noTx
	partition, offset := sql.NullInt32{Int32: e.Delivery.Partition, Valid: e.HasDelivery}, sql.NullInt64{Int64: e.Delivery.Offset, Valid: e.HasDelivery}
	var same, sameRecord, erased bool
	err = postgres.QueryRow(ctx, t.config.Effect.DB, t.statement(rowOfIDSQL),
		e.Consumer, e.ID, e.Delivery.Topic, n.memo.key.payload[:], partition, offset).Scan(&same, &sameRecord, &erased, &own.waits)
	hasSpare := n.memo.spareID != "" || d.derived && e.HasDelivery
	switch {
	case errors.Is(err, sql.ErrNoRows):
		return ownRow{}, nil
	case err != nil && (hasSpare || !postgres.Unencodable(err)):
		return ownRow{}, failure.Infrastructure("look up an event's id", err)
	case hasSpare, erased, same && (sameRecord || !n.onlyItself):
		own.found = true
		return own, nil
	}
	d.useSpareID()
	return ownRow{}, nil
}

// askInbox leaves the decision to the inbox, which also records a duplicate.
func (t *NoTransaction) askInbox(d *Delivery) (due bool, err error) {
	if _, err = t.once(d.ctx, d, errDue); errors.Is(err, errDue) {
		return true, nil
	}
	return false, err
}

// once is the event's transaction, with result in place of a handler.
func (t *NoTransaction) once(ctx context.Context, d *Delivery, result error) (inbox.Outcome, error) {
	e, f := d.current(), t.core.effect
	ctx = admission.With(postgres.Bookkeeping(ctx), e.Consumer, e.ID, admission.Terms{BeginTimeout: postgres.SettleTimeout, NoHandler: true})
	return f.store.Once(ctx, e, inbox.Limits{}, func(context.Context, *sql.Tx) error { return result })
}

// renewClaim reports whether an event from the inbox is still this delivery's, and gives its claim the whole time again.
func (t *NoTransaction) renewClaim(ctx context.Context, e inbox.Event) (bool, error) {
	ctx, cancel := postgres.Settling(ctx)
	defer cancel()
	renewed, err := postgres.Affected(postgres.Exec(ctx, t.config.Effect.DB, t.statement(claim.EndSQL),
		e.Consumer, e.ID, e.Claim, t.config.Calls.ClaimTime.Milliseconds()))
	if err != nil {
		return false, failure.Infrastructure("renew a claim", err)
	}
	return renewed == 1, nil
}

func (t *NoTransaction) statement(template string) string {
	return postgres.Statement(template, t.core.settler.Schema)
}
