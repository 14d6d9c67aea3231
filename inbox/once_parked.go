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
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/take.sql
var takeTemplate string

// takeSQL is take.sql with the condition filled in that it shares with the claims.
var takeSQL = strings.Replace(takeTemplate, "{{attempted}}", attemptedSQL, 1)

// takenRow is the result of take.sql.
type takenRow struct {
	key           recordKey
	role          string     // the session's role before the effect runs
	fixedSnapshot bool       // the isolation level is above read committed
	released      bool       // the statement has made a follower parked, so the key needs no release after the effect
	follower      claimedRow // that follower, if the statement has also claimed it; otherwise its EventID is empty
}

// prepareTake puts take.sql and its parameters into o. Once o has run, its result is in t.row.
//
// deadHash is nil for a parked event. For a dead letter that was put back on its topic, it is the hash of the delivered payload,
// which must match the stored one.
func (t *soleTx) prepareTake(o *postgres.Opening, budget time.Duration, deadHash []byte) {
	e, limits := t.event, t.limits
	var followerClaim time.Duration // with 0, the follower is not claimed
	var turnBegan sql.NullTime
	if t.mark != nil {
		followerClaim, turnBegan = t.mark.followerClaim, t.mark.turnBegan
	}
	if followerClaim > 0 {
		followerClaim += budget // the follower's claim is already running while this event's effect runs
	}
	row := &takenRow{key: recordKey{consumer: e.Consumer}}
	o.Statement = t.store.query(takeSQL)
	o.Args = []any{postgres.Milliseconds(limits.IdleTimeout), postgres.Milliseconds(limits.LockTimeout),
		e.Consumer, e.ID, e.attempts(), e.Claim, limits.effectLockMS(budget), postgres.Nullable(deadHash), followerClaim.Milliseconds(), turnBegan}
	o.Dest = append([]any{&row.key.topic, &row.key.hash, &row.role, &row.fixedSnapshot, new(string), &row.released}, row.follower.columns()...)
	t.row = row
}

// takeStored runs take.sql, or reads its result if it was already sent with BEGIN. It returns false if the row has changed
// meanwhile, for example because another process has claimed the event. See prepareTake for deadHash.
func (t *soleTx) takeStored(budget time.Duration, deadHash []byte) (taken bool, err error) {
	sentWithBegin := t.event.Replayed && t.opening != nil && t.opening.Sent
	if sentWithBegin {
		taken, err = t.opening.Rows == 1, t.opening.Failure
	} else {
		o := new(postgres.Opening)
		t.prepareTake(o, budget, deadHash)
		err = t.tx.QueryRowContext(t.ctx, o.Statement, o.Args...).Scan(o.Dest...)
		taken = err == nil
		if errors.Is(err, sql.ErrNoRows) {
			err = nil
		}
	}
	// Only a parked event blocks its key. A dead letter does not.
	commitMustRelease := taken && t.event.Replayed && !t.row.released
	if commitMustRelease {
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
	if t.mark.handOver(follower, committed) {
		return
	}
	t.endTx()
	endNow := claimEnd{id: follower.EventID, number: follower.Claim}
	if err := t.store.setClaimEnd(context.WithoutCancel(t.ctx), t.event.Consumer, endNow); err != nil {
		t.store.logger.With(t.event.logFields()).Info(claimStays, watermill.LogFields{"error": err.Error()})
	}
}
