package inbox

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/internal/transport"
)

// newSubscription returns a subscription of a declared process, whose steps the test takes. None of its timers fires during a test.
func newSubscription(t *testing.T) (*parkedSubscription, *sql.DB) {
	t.Helper()
	db := testkit.Migrated(t)
	store, err := NewStore(db, Config{})
	require.NoError(t, err)
	config := SubscriberConfig{
		Consumer: "mail", Parallelism: 1, PollInterval: time.Hour, SweepInterval: time.Hour, ClaimTime: time.Hour, CloseTimeout: time.Hour,
	}
	life := lifetime{running: t.Context(), handling: t.Context(), statements: t.Context()}
	set := &setup{store: store, config: config, logger: watermill.NopLogger{}, topic: "orders", life: life}
	s := newParkedSubscription(set, transport.Consumer{}, &sharedOutage{})
	s.process = roster.NewProcess(db, postgres.DefaultSchema, s.logger)
	s.process.Add(roster.Entry{Consumer: "mail", Topic: "orders", Others: true})
	require.NoError(t, s.process.Declare(t.Context()))
	return s, db
}

// start runs the subscription until ctx ends.
func start(ctx context.Context, t *testing.T, s *parkedSubscription) (ended <-chan struct{}) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		s.run(ctx)
	}()
	t.Cleanup(func() { testkit.Await(t, done, time.Minute, "the subscription does not end") })
	return done
}

// parkClaimed parks events, each under an endless claim of another process that has no heartbeat.
func parkClaimed(t *testing.T, db *sql.DB, ids ...string) {
	t.Helper()
	testkit.Exec(t, db, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, due_at, claimed_until, claimed_by)
		select 'mail', id, 'parked', 'orders', '', '{}', 'infinity', 'infinity', gen_random_uuid() from unnest($1::text[]) id`, pq.Array(ids))
}

// parkDue parks an event whose claim has expired.
func parkDue(t *testing.T, db *sql.DB, id string) {
	t.Helper()
	parkClaimed(t, db, id)
	alter(t, db, id, "due_at = now(), claimed_until = now()")
}

func alter(t *testing.T, db *sql.DB, id, assignments string, args ...any) {
	t.Helper()
	testkit.Exec(t, db, "update millrace.inbox set "+assignments+" where event_id = "+pq.QuoteLiteral(id), args...)
}

func dueIDs(t *testing.T, db *sql.DB) []string {
	t.Helper()
	return testkit.Column[string](t, db, "select event_id from millrace.inbox where due_at <= millrace.clock() order by 1")
}

// withoutInbox calls f while each statement on the inbox fails.
func withoutInbox(t *testing.T, db *sql.DB, f func()) {
	t.Helper()
	testkit.Exec(t, db, "alter table millrace.inbox rename to away")
	f()
	testkit.Exec(t, db, "alter table millrace.away rename to inbox")
}
