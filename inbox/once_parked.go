package inbox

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

var takeSQL = strings.Replace(takeTemplate, "{{attempted}}", attemptedSQL, 1)

// takenRow is the row of take.sql.
type takenRow struct {
	key             recordKey
	role            string
	stale, released bool
	follower        claimedRow // has no id unless it is claimed
}

// prepareTake puts take.sql into o. returned is the hash of a returned dead letter's payload, and nil for a parked event.
func (t *soleTx) prepareTake(o *postgres.Opening, due time.Duration, returned []byte) {
	e, limits, row := t.event, t.limits, &takenRow{key: recordKey{consumer: t.event.Consumer}}
	claimTime, turn := time.Duration(0), sql.NullTime{}
	if t.mark != nil {
		claimTime, turn = t.mark.claimTime, t.mark.turn
	}
	if claimTime > 0 {
		claimTime += due // the follower's claim begins before this event's handler
	}
	o.Statement = t.store.query(takeSQL)
	o.Args = []any{postgres.Milliseconds(limits.IdleTimeout), postgres.Milliseconds(limits.LockTimeout),
		e.Consumer, e.ID, e.attempts(), e.Claim, limits.effectLock(due), postgres.Nullable(returned), claimTime.Milliseconds(), turn}
	o.Dest = append([]any{&row.key.topic, &row.key.hash, &row.role, &row.stale, new(string), &row.released}, row.follower.columns()...)
	t.row = row
}

// takeStored changes the row of a parked event or a returned dead letter to done, unless the opening has done that.
func (t *soleTx) takeStored(due time.Duration, returned []byte) (taken bool, err error) {
	if o := t.opening; t.event.Replayed && o != nil && o.Sent {
		taken, err = o.Rows == 1, o.Failure
	} else {
		o = new(postgres.Opening)
		t.prepareTake(o, due, returned)
		err = t.tx.QueryRowContext(t.ctx, o.Statement, o.Args...).Scan(o.Dest...)
		taken = err == nil
		if errors.Is(err, sql.ErrNoRows) {
			err = nil
		}
	}
	if taken && t.event.Replayed && !t.row.released { // a dead letter blocks no key
		t.key, t.role, t.stale = t.row.key, t.row.role, t.row.stale
	}
	return taken, err
}

// handOver gives a claimed follower to the event's worker, after a commit that is certain or only possible. If the message was
// answered too early for that, handOver ends the claim.
func (t *soleTx) handOver(committed bool) {
	if t.row == nil || t.row.follower.EventID == "" {
		return
	}
	if f := &t.row.follower; !t.mark.handOver(f, committed) {
		t.endTx()
		if err := t.store.endClaim(context.WithoutCancel(t.ctx), t.event.Consumer, unusedClaim{id: f.EventID, number: f.Claim}); err != nil {
			t.store.logger.With(t.event.logFields()).Info(claimStays, watermill.LogFields{"error": err.Error()})
		}
	}
}
