package delivery_test

// These tests check that a delivery gives back what it holds, at the right moment. It can hold three things:
//   - A permit, which limits how many handlers run at once. Permits is a channel, and is empty when no permit is taken.
//   - A lease in inbox_call, which keeps other processes from making the same call to another system.
//   - A crash note in inbox_suspect, which blames the event if its process dies.
//
// A scene is a consumer on a real database, without router or broker. Its handler or call returns s.err.

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/consumer/external"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/delivery/throttle"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// The message is acked although its attempts fail, because the failed event is stored in the inbox.
func TestAFailedAttemptGivesItsPermitBack(t *testing.T) {
	t.Parallel()
	for name, calls := range map[string]*delivery.CallConfig{"handler": nil, "call": {Running: new(external.Running)}} {
		t.Run(name, func(t *testing.T) {
			s := newScene(t)
			s.calls, s.err = calls, errDeclined
			require.Equal(t, ack, answerOf(s.start(placed), record(t.Context(), "e1", "{}")))
			require.Positive(t, s.attempts)
			require.Empty(t, s.config.Permits)
		})
	}
}

// After a failed call, the event is parked in the inbox for a later try. If the lease ended before that, another delivery could repeat
// the call at once. A trigger records whether the lease is still held when the parked row is inserted.
func TestAFailedCallKeepsItsLeaseUntilItsEventIsParked(t *testing.T) {
	t.Parallel()
	const leasedSQL = "select exists (select from millrace.inbox_call where holder is not null)"
	s := newScene(t)
	s.calls, s.err = &delivery.CallConfig{Running: new(external.Running), LimitByTime: true}, errDeclined
	testkit.Exec(t, s.db, `
		create table parking (leased boolean);
		create function note() returns trigger language plpgsql as $$ begin insert into public.parking `+leasedSQL+`; return null; end $$;
		create trigger note after insert on millrace.inbox for each row when (new.state = 'parked') execute function note()`)

	require.Equal(t, ack, answerOf(s.start(placed), record(t.Context(), "e1", "{}")))
	require.Equal(t, []bool{true}, testkit.Column[bool](t, s.db, "select leased from parking"))
	require.False(t, testkit.Scan[bool](t, s.db, leasedSQL))
}

// An event that waits for a rate limit runs no handler. So it must not use up a permit, or be blamed if the process crashes meanwhile.
// The test makes the event wait by locking the rate limit's table.
func TestADeliveryThatWaitsHasNoPermitAndNoCrashNote(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.calls = &delivery.CallConfig{Running: new(external.Running), Rate: throttle.NewRate(s.db, postgres.DefaultSchema, consumerName, 1000, time.Second)}
	consumer, tokens := s.start(placed), testkit.Begin(t, s.db)
	testkit.Exec(t, tokens, "lock table millrace.inbox_rate")
	answered := make(chan answer, 1)
	go func() { answered <- answerOf(consumer, record(t.Context(), "e1", "{}")) }()

	testkit.AwaitLocks(t, s.db, 1)
	assert.Empty(t, s.config.Permits)
	assert.Equal(t, []bool{true}, testkit.Column[bool](t, s.db, "select process is null from millrace.inbox_suspect"), "the note is withdrawn")
	require.NoError(t, tokens.Commit())
	require.Equal(t, ack, testkit.Receive(t, answered))
}
