package atleastonce

// This file decides whether the handler runs for a record. It does not run for a certain duplicate, nor while the event's key is blocked.
// Most events are new, and one SELECT finds that out for many of them (lookahead.go).

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/consumer/claim"
	"github.com/millrace-go/millrace/internal/consumer/columns"
	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/transport"
)

//go:embed sql/new_events.sql
var newEventsSQL string

// errNeedsWork rolls back the transaction of askInbox, when the inbox would have run a handler.
var errNeedsWork = errors.New("the event is due")

// asker asks the inbox about the events of one subscription. It is safe for concurrent use.
type asker struct {
	table     inboxTable
	lookahead *lookahead
	claimTime time.Duration // for which an event from the inbox is claimed
}

// needsWork reports whether the event still needs its handler or its row. Otherwise it is a duplicate. The error may be inbox.ErrBlocked.
// handled comes from the memo, and means that the handler has succeeded for the event, and only the row is missing.
func (a *asker) needsWork(d *delivery.Delivery, id *rowID, place keyPlace, handled bool) (bool, error) {
	permit := d.TakeStatementPermit()
	defer permit.Give()
	switch {
	case d.Event().Replayed: // the event comes from the inbox, and needs work as long as this delivery has its claim
		return a.renewClaim(d.Context(), d.Event())
	case mayHaveRow(d): // a dead-letter record that was put back on its topic
		return a.askInbox(d)
	case handled:
		return true, nil
	}
	id.wasFree = true
	// Each further pass follows a change: the event has got another id, or the row from transactional mode has been checked.
	for {
		askedID := d.Event().ID
		isNew, err := a.isNew(d.Context(), d.Event(), id.uuid, place)
		failed := err != nil && !postgres.Unencodable(err) // findOwnRow replaces an id that the database cannot encode
		if isNew || failed {
			return isNew, err
		}
		// There are three reasons why the event is not new: a row has its id, a row has its UUID, or its key is blocked.
		own, err := id.findOwnRow()
		switch {
		case err != nil:
			return false, err
		case own.found: // probably a duplicate, but the state of that row decides
			id.wasFree = false
			return a.askInbox(d)
		case id.uuid != "": // if the row under the UUID is this record's, the event takes that id
			if err := id.useTransactionalRow(); err != nil {
				return false, err
			}
		case d.Event().ID == askedID: // no row is in the way, so the key is the reason
			return false, failure.Infrastructure("ask for an event", inbox.ErrBlocked)
		}
	}
}

// isNew reports whether the inbox has no row under the event's id or under uuid, which may be "", and the event's key is not blocked.
func (a *asker) isNew(ctx context.Context, e inbox.Event, uuid string, place keyPlace) (bool, error) {
	own := transport.Waiting{ID: e.ID, Key: e.Delivery.Key, UUID: uuid, Offset: e.Delivery.Offset}
	known, askFor := a.lookahead.use(e.Delivery.Partition, own)
	if known {
		return true, nil
	}
	behind := askable(place.behind(askFor))
	next := a.lookahead.begin(e.Delivery.Partition, behind)
	newIndexes, err := a.ask(ctx, e, next, append([]transport.Waiting{own}, behind...))
	return slices.Contains(newIndexes, 0), err
}

// askAhead returns a function that asks for the events behind a delivery, if they are a backlog and the lookahead runs out. Otherwise
// that function does nothing. Call askAhead before the message steps aside, and the function afterwards, so that no event waits for it.
func (a *asker) askAhead(d *delivery.Delivery, place keyPlace) func() {
	e := d.Event()
	askFor := a.lookahead.runsOut(e.Delivery.Partition)
	if askFor == 0 {
		return func() {}
	}
	behind := askable(place.behind(askFor))
	if len(behind) < askFor {
		return func() {}
	}
	next := a.lookahead.begin(e.Delivery.Partition, behind)
	return func() {
		permit := d.TakeStatementPermit()
		defer permit.Give()
		if _, err := a.ask(d.Context(), e, next, behind); err != nil { // the next event asks again, and reports the error
			a.table.logger.Debug("Cannot ask for waiting events", d.LogFields(watermill.LogFields{"error": delivery.Describe(err)}))
		}
	}
}

// askable removes the events whose ids the database's encoding might not hold, because they would fail the SELECT for all.
func askable(events []transport.Waiting) []transport.Waiting {
	return slices.DeleteFunc(events, func(w transport.Waiting) bool { return !postgres.IsASCII(w.ID) || !postgres.IsASCII(w.UUID) })
}

// ask runs the SELECT for events of e's consumer and topic, and confirms next with it. It returns the indexes of the new events in asked.
func (a *asker) ask(ctx context.Context, e inbox.Event, next *answer, asked []transport.Waiting) (newIndexes pq.Int64Array, err error) {
	ids, hashes := make(pq.StringArray, len(asked)), make(pq.ByteaArray, len(asked))
	uuids, offsets := make(pq.StringArray, len(asked)), make(pq.Int64Array, len(asked))
	for i, w := range asked {
		ids[i] = w.ID
		hashes[i] = columns.WaitHash(w.Key)
		uuids[i] = w.UUID
		offsets[i] = w.Offset
	}
	ctx, cancel := postgres.Settling(ctx)
	defer cancel()
	err = postgres.QueryRow(ctx, a.table.db, a.table.statement(newEventsSQL),
		e.Consumer, e.Delivery.Topic, ids, hashes, uuids, offsets).Scan(&newIndexes)
	if err != nil {
		a.lookahead.confirm(next, asked, nil)
		return nil, failure.Infrastructure("ask for an event", err)
	}
	a.lookahead.confirm(next, asked, newIndexes)
	return newIndexes, nil
}

// needsCorrection reports whether an operator's correction needs its handler. If its original has taken effect, the inbox stores the
// correction as done instead.
func (a *asker) needsCorrection(d *delivery.Delivery, place keyPlace) (bool, error) {
	if !place.awaitPrevious(d.Context()) { // that event may be the original, and still lack its row
		return false, delivery.ErrOutOfOrder
	}
	permit := d.TakeStatementPermit()
	defer permit.Give()
	return a.askInbox(d)
}

// askInbox lets the inbox decide about an event that has a row, as it would for a handler with a transaction. The inbox records a
// duplicate. If it would run a handler instead, askInbox rolls back and returns true.
func (a *asker) askInbox(d *delivery.Delivery) (needed bool, err error) {
	_, err = a.table.once(d.Context(), d.Current(), func(context.Context, *sql.Tx) error { return errNeedsWork })
	if errors.Is(err, errNeedsWork) {
		return true, nil
	}
	return false, err
}

// renewClaim reports whether an event from the inbox is still this delivery's, and gives its claim the whole time again.
func (a *asker) renewClaim(ctx context.Context, e inbox.Event) (bool, error) {
	ctx, cancel := postgres.Settling(ctx)
	defer cancel()
	renewed, err := postgres.Affected(postgres.Exec(ctx, a.table.db, a.table.statement(claim.EndSQL),
		e.Consumer, e.ID, e.Claim, a.claimTime.Milliseconds()))
	if err != nil {
		return false, failure.Infrastructure("renew a claim", err)
	}
	return renewed == 1, nil
}
