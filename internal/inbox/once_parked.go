package inbox

// This file has the steps of Once for an event whose row exists already: a parked event, or a dead letter that was put back on its
// topic. take.sql updates that row to done.
//
// The same statement usually also makes the key's next event, the follower, parked. It can even claim the follower, so that the
// worker that has delivered this event continues with it at once. subscriber_key_run.go has the worker's side.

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

const roleSQL = "select set_config('role', $1::text, true)"

// storedRow is the existing row of the event in a soleTx. For a new event it stays empty, and then releases and hands over nothing.
type storedRow struct {
	worker *replayMark // passes the key's next event to the worker that has delivered this one; may be nil
	row    *takenRow   // the result of take.sql
	// keyStillBlocked means that the event has blocked its key, and take.sql has made no follower parked. The key must then be
	// released after the effect.
	keyStillBlocked bool
}

// takenRow is the result of take.sql.
type takenRow struct {
	key           recordKey
	role          string     // the session's role before the effect runs
	fixedSnapshot bool       // the isolation level is above read committed
	released      bool       // the statement has made a follower parked, so the key needs no release after the effect
	follower      claimedRow // that follower, if the statement has also claimed it; otherwise its EventID is empty
}

// prepare puts take.sql and its parameters into o, a statement that can be sent together with BEGIN. Once o has run,
// its result is in r.row.
//
// deadHash is nil for a parked event. For a dead letter that was put back on its topic, it is the hash of the delivered payload,
// which must match the stored one.
func (r *storedRow) prepare(t *effectTx, e *Event, o *postgres.Opening, budget time.Duration, deadHash []byte) {
	limits := t.limits
	var followerClaim time.Duration // for how long to claim the follower; with 0, it only becomes due
	// A worker delivers several events of a key in a row, which is called the key's run. take.sql leaves out a follower that was blocked
	// after the run began, because a replay may have put another event in front of it. The time is null for a run's first event.
	var keyRunBegan sql.NullTime
	if r.worker != nil { // a Subscriber's worker has delivered this event
		followerClaim, keyRunBegan = r.worker.followerClaim, r.worker.keyRunBegan
	}
	if followerClaim > 0 {
		followerClaim += budget // the follower's claim is already running while this event's effect runs
	}
	row := &takenRow{key: recordKey{consumer: e.Consumer}}
	o.Statement = t.store.SQL(takeSQL)
	o.Args = []any{
		postgres.Milliseconds(limits.IdleTimeout), postgres.Milliseconds(limits.LockTimeout), // $1, $2: the limits of this statement
		e.Consumer, e.ID, e.attempts(), e.Claim, // $3 to $6: the event
		limits.effectLockMS(budget),               // $7: the lock limit of the effect
		postgres.Nullable(deadHash),               // $8
		followerClaim.Milliseconds(), keyRunBegan, // $9, $10: the follower
	}
	ignoredSettings := new(string) // the statement changes settings by selecting them, which makes a column
	ownColumns := []any{&row.key.topic, &row.key.hash, &row.role, &row.fixedSnapshot, ignoredSettings, &row.released}
	o.Dest = slices.Concat(ownColumns, row.follower.columns())
	r.row = row
}

// take runs take.sql, or reads its result if it was already sent with BEGIN. It returns false if the row has changed
// meanwhile, for example because another process has claimed the event. deadHash is nil for a parked event, and the
// hash of the delivered payload for a dead letter. opening must be nil unless prepare has filled it.
func (r *storedRow) take(t *effectTx, e *Event, opening *postgres.Opening, budget time.Duration, deadHash []byte) (taken bool, err error) {
	sentWithBegin := opening != nil && opening.Sent
	if sentWithBegin {
		taken, err = opening.Rows == 1, opening.Failure
	} else {
		o := new(postgres.Opening) // here it only holds the statement, its parameters and the places for its result
		r.prepare(t, e, o, budget, deadHash)
		err = t.tx.QueryRowContext(t.ctx, o.Statement, o.Args...).Scan(o.Dest...)
		taken = err == nil
		if errors.Is(err, sql.ErrNoRows) {
			err = nil
		}
	}
	r.keyStillBlocked = taken && e.Replayed && !r.row.released && r.row.key.hash != nil // a dead letter blocks no key
	return taken, err
}

// releasesLater reports whether the key must be released in a second transaction. Above read committed, the first would not see an
// event that began to wait after its snapshot.
func (r *storedRow) releasesLater() bool { return r.keyStillBlocked && r.row.fixedSnapshot }

// releaseIn releases the key as the last step of t before its commit, unless releasesLater. It first restores the session's role,
// because the effect may have run SET LOCAL ROLE, and so lost the privileges on the inbox.
func (r *storedRow) releaseIn(t *effectTx) error {
	if !r.keyStillBlocked || r.releasesLater() {
		return nil
	}
	if _, err := t.tx.ExecContext(t.ctx, roleSQL, r.row.role); err != nil {
		return err
	}
	return t.store.releaseFollower(t.ctx, t.tx, r.row.key)
}

// releaseAfter releases the key in a second transaction, once t is over. If the process ends first, the key stays blocked until a
// Subscriber's sweep finds it.
func (r *storedRow) releaseAfter(t *effectTx, e *Event) {
	if !r.keyStillBlocked {
		return
	}
	t.endTx() // frees the connection first, because the pool may have no other for the second transaction
	if _, err := t.store.sweepKey(t.ctx, r.row.key); err != nil {
		t.store.logger.Info("Cannot release the next event of a key; it waits for the next sweep",
			e.logFields().Add(watermill.LogFields{"error": err.Error()}))
	}
}

// handOver gives the follower that take.sql has claimed, if any, to the worker that has delivered this event. committed says
// whether the transaction, and so that claim, has certainly committed.
//
// If the event's message was acked or nacked before the transaction ended, the worker has left already. handOver then ends the
// follower's claim, because the key would otherwise wait until that claim expires.
func (r *storedRow) handOver(t *effectTx, e *Event, committed bool) {
	if r.row == nil || r.row.follower.EventID == "" {
		return
	}
	follower := &r.row.follower
	if accepted := r.worker.handOver(follower, committed); accepted {
		return
	}
	// Free the connection first, because the pool may have no other for the next statement.
	t.endTx()
	endNow := claimEnd{id: follower.EventID, number: follower.Claim} // without a delay, the claim ends at once
	if err := t.store.setClaimEnd(context.WithoutCancel(t.ctx), e.Consumer, endNow); err != nil {
		t.store.logger.With(e.logFields()).Info(claimStays, watermill.LogFields{"error": err.Error()})
	}
}
