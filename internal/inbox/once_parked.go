package inbox

// This file has the steps of Once for an event whose row exists already: a parked event, or a dead letter that was put back on its
// topic. take.sql updates that row to done.
//
// The same statement usually also makes the key's next event, the follower, parked. It can even claim the follower, so that the
// worker that has delivered this event continues with it at once. subscriber_turn.go has the worker's side.

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/take.sql
var takeTemplate string

// takeSQL is the complete take.sql. attemptedSQL says whether a handler has run for the follower before. The statements with which a
// Subscriber claims events use the same condition.
var takeSQL = strings.Replace(takeTemplate, "{{attempted}}", attemptedSQL, 1)

// takenRow is the result of take.sql.
type takenRow struct {
	key           recordKey
	role          string     // the session's role before the effect runs
	fixedSnapshot bool       // the isolation level is above read committed
	released      bool       // the statement has made a follower parked, so the key needs no release after the effect
	follower      claimedRow // that follower, if the statement has also claimed it; otherwise its EventID is empty
}

// prepareTake puts take.sql and its parameters into o, a statement that can be sent together with BEGIN. Once o has run,
// its result is in t.row.
//
// deadHash is nil for a parked event. For a dead letter that was put back on its topic, it is the hash of the delivered payload,
// which must match the stored one.
func (t *soleTx) prepareTake(o *postgres.Opening, budget time.Duration, deadHash []byte) {
	e, limits := t.event, t.limits
	var followerClaim time.Duration // for how long to claim the follower; with 0, it only becomes due
	// A worker delivers several events of a key in a row, which is called its turn. take.sql leaves out a follower that was blocked
	// after the turn began, because a replay may have put another event in front of it. The time is null for a turn's first event.
	var turnBegan sql.NullTime
	if t.worker != nil { // a Subscriber's worker has delivered this event
		followerClaim, turnBegan = t.worker.followerClaim, t.worker.turnBegan
	}
	if followerClaim > 0 {
		followerClaim += budget // the follower's claim is already running while this event's effect runs
	}
	row := &takenRow{key: recordKey{consumer: e.Consumer}}
	o.Statement = t.store.SQL(takeSQL)
	o.Args = []any{
		postgres.Milliseconds(limits.IdleTimeout), postgres.Milliseconds(limits.LockTimeout), // $1, $2: the limits of this statement
		e.Consumer, e.ID, e.attempts(), e.Claim, // $3 to $6: the event
		limits.effectLockMS(budget),             // $7: the lock limit of the effect
		postgres.Nullable(deadHash),             // $8
		followerClaim.Milliseconds(), turnBegan, // $9, $10: the follower
	}
	ignoredSettings := new(string) // the statement changes settings by selecting them, which makes a column
	ownColumns := []any{&row.key.topic, &row.key.hash, &row.role, &row.fixedSnapshot, ignoredSettings, &row.released}
	o.Dest = slices.Concat(ownColumns, row.follower.columns())
	t.row = row
}

// takeStored runs take.sql, or reads its result if it was already sent with BEGIN. It returns false if the row has changed
// meanwhile, for example because another process has claimed the event. deadHash is nil for a parked event, and the
// hash of the delivered payload for a dead letter.
func (t *soleTx) takeStored(budget time.Duration, deadHash []byte) (taken bool, err error) {
	sentWithBegin := t.event.Replayed && t.opening != nil && t.opening.Sent
	if sentWithBegin {
		taken, err = t.opening.Rows == 1, t.opening.Failure
	} else {
		o := new(postgres.Opening) // here it only holds the statement, its parameters and the places for its result
		t.prepareTake(o, budget, deadHash)
		err = t.tx.QueryRowContext(t.ctx, o.Statement, o.Args...).Scan(o.Dest...)
		taken = err == nil
		if errors.Is(err, sql.ErrNoRows) {
			err = nil
		}
	}
	// A parked event blocks its key, and a dead letter does not. If take.sql has not made a follower parked, the key must be released
	// after the effect. Setting t.key asks commit to do so. The other two fields say under which role, and in which transaction.
	keyStillBlocked := taken && t.event.Replayed && !t.row.released
	if keyStillBlocked {
		t.key, t.role, t.fixedSnapshot = t.row.key, t.row.role, t.row.fixedSnapshot
	}
	return taken, err
}

// handOver gives the follower that take.sql has claimed, if any, to the worker that has delivered this event. committed says
// whether the transaction, and so that claim, has certainly committed.
//
// If the event's message was acked or nacked before the transaction ended, the worker has left already. handOver then ends the
// follower's claim, because the key would otherwise wait until that claim expires.
func (t *soleTx) handOver(committed bool) {
	if t.row == nil || t.row.follower.EventID == "" {
		return
	}
	follower := &t.row.follower
	if accepted := t.worker.handOver(follower, committed); accepted {
		return
	}
	// Free the connection first, because the pool may have no other for the next statement.
	t.endTx()
	endNow := claimEnd{id: follower.EventID, number: follower.Claim} // without a delay, the claim ends at once
	if err := t.store.setClaimEnd(context.WithoutCancel(t.ctx), t.event.Consumer, endNow); err != nil {
		t.store.logger.With(t.event.logFields()).Info(claimStays, watermill.LogFields{"error": err.Error()})
	}
}
