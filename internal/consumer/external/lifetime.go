package external

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"time"

	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	//go:embed sql/tried.sql
	triedSQL string
	//go:embed sql/replayed.sql
	replayedSQL string
)

// DefaultKeyLifetime stays below the day for which most providers remember an idempotency key.
const DefaultKeyLifetime = 24*time.Hour - 10*time.Minute

// ErrExpired says why a call with an unknown outcome gets no further try.
var ErrExpired = errors.New("the call is not tried again, because the provider may have forgotten its idempotency key by then: " +
	`ask the provider whether it took effect, and see "millrace calls list"`)

// Lifetime says for how long a try with an unknown outcome may be repeated. The zero value sets no limit.
type Lifetime struct {
	Key time.Duration // how long the provider remembers an idempotency key
	Try time.Duration // the time limit of one try
}

// maxUnknown returns the milliseconds after the first unknown try within which another try may begin, or null.
func (l Lifetime) maxUnknown() sql.NullInt64 {
	try := l.Try
	if try >= l.Key { // such a time limit says nothing about a try, and would forbid every repeat
		try = l.Key / 2
	}
	return sql.NullInt64{Int64: (l.Key - try).Milliseconds(), Valid: l.Key != 0}
}

// AfterReplay returns the lifetime for the next try of a step whose event an operator has replayed. The lifetime then counts from the
// first try after that replay, so the result sets no limit until it has passed again. e is the event's inbox row.
func (r Record) AfterReplay(ctx context.Context, db postgres.Querier, e Event) (Lifetime, error) {
	var tried sql.NullInt64
	err := postgres.QueryRow(ctx, db, postgres.Statement(replayedSQL, r.Schema), e.Consumer, e.ID, e.Deaths, r.Consumer, r.EventID, r.Step).Scan(&tried)
	switch {
	case errors.Is(err, sql.ErrNoRows): // no try has an unknown outcome
		return e.Lifetime, nil
	case err == nil && e.Lifetime.allows(tried, 0):
		return Lifetime{}, nil
	}
	return e.Lifetime, r.failed("read the age of a replay", err)
}

// allows reports whether a try that begins after wait would end in time. unknown has the milliseconds since the first unknown try.
func (l Lifetime) allows(unknown sql.NullInt64, wait time.Duration) bool {
	limit := l.maxUnknown()
	return !limit.Valid || !unknown.Valid || unknown.Int64+wait.Milliseconds() < limit.Int64
}

// Times are counted from an event's first try, or from the first try after its last replay.
type Times struct {
	Tried  time.Duration
	Waited time.Duration // the waits that refusals have asked for

	lifetime Lifetime
	unknown  sql.NullInt64 // milliseconds since the first try whose outcome is unknown
}

// Expires reports whether a try that begins after wait could outlast the idempotency key of a try whose outcome is unknown.
func (t Times) Expires(wait time.Duration) bool { return !t.lifetime.allows(t.unknown, wait) }

// Times returns the times of an event whose round has failed. requested is the wait that a refusal has asked for, or 0, and Times adds
// it to Waited. step is empty if the round has not come as far as the call.
func (l *Lease) Times(ctx context.Context, step string, requested time.Duration) (Times, error) {
	l.stored = true
	added := requested.Milliseconds()
	var tried, waited int64
	var unknown sql.NullInt64
	e := l.event
	err := postgres.QueryRow(ctx, l.db, l.query(triedSQL), e.Consumer, e.ID, e.Deaths, added, step, e.wasDead()).Scan(&tried, &waited, &unknown)
	if err != nil {
		return Times{}, failure.Infrastructure("read the age of a call", err)
	}
	return Times{Tried: milliseconds(tried), Waited: milliseconds(waited), lifetime: e.Lifetime, unknown: unknown}, nil
}

// wasDead reports whether an operator has replayed the event. Its lifetime then counts from the first try after that.
func (e Event) wasDead() bool { return e.Deaths > 0 || e.Returned }

func milliseconds(n int64) time.Duration { return time.Duration(n) * time.Millisecond }
