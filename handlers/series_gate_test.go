//go:build gate

package handlers_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"testing"
	"time"
	_ "time/tzdata"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/child"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/router"
)

const replicaDSN = "MILLRACE_TEST_SERIES_REPLICA"

func TestKilledReplicasPublishEachTickOnce(t *testing.T) {
	testkit.AsInReadme(t)
	if dsn := os.Getenv(replicaDSN); dsn != "" { // this is a replica, which runs until it is killed
		r, err := router.New(testkit.Open(t, "pgx", dsn), router.Config{ConsumeOnly: true}, nil)
		require.NoError(t, err)
		require.NoError(t, rang.Every(r, "bell", "* * * * *", "UTC", dayAndTime))
		require.NoError(t, r.Run(t.Context()))
		return
	}
	t.Parallel()
	const ticks, barrier = 200, 7
	w := newTower(t, "01 00:00")
	w.start("* * * * *")
	// While the test holds this lock, a tick waits at its COMMIT or before it, with its event written.
	testkit.Exec(t, w.db, fmt.Sprintf(`
		create function wait() returns trigger language plpgsql as $$ begin perform pg_advisory_xact_lock_shared(%d); return null; end $$;
		create constraint trigger at_commit after insert on millrace.outbox initially deferred for each row
		  when (extract(minute from new.created_at)::int %% 2 = 0) execute function wait();
		create trigger at_insert after insert on millrace.outbox for each row
		  when (extract(minute from new.created_at)::int %% 2 = 1) execute function wait()`, barrier))

	var replicas [3]*child.Process
	start := func(i int) {
		command, err := child.Self("-test.run=^" + t.Name() + "$")
		require.NoError(t, err)
		command.Env = append(os.Environ(), replicaDSN+"="+w.dsn, fmt.Sprint("PGAPPNAME=", i))
		replica, err := child.Start("replica", command)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, replica.Kill()) })
		replicas[i] = replica
	}
	for i := range replicas {
		start(i)
	}
	var want []string
	instant := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	// The clock stops just before the following instant, so the replicas look again at once.
	pass := func(minutes time.Duration) {
		instant = instant.Add(minutes * time.Minute) //nolint:durationcheck // minutes is a count
		want = append(want, dayAndTime(instant))
		w.at(dayAndTime(instant) + ":59.99")
	}
	for tick := 1; tick <= ticks; tick++ {
		switch {
		case tick%40 == 0: // none runs for an hour and a half
			for _, replica := range replicas {
				require.NoError(t, replica.Kill())
			}
			pass(90)
			for i := range replicas {
				start(i)
			}
		case tick%7 == 0: // the replica that has written the event dies
			held := testkit.Begin(t, w.db)
			testkit.Exec(t, held, "select pg_advisory_xact_lock($1)", barrier)
			pass(1)
			var writers []int
			testkit.Eventually(t, func() bool {
				writers = testkit.Column[int](t, w.db,
					"select application_name::int from pg_stat_activity where datname = current_database() and wait_event = 'advisory'")
				return len(writers) > 0
			}, patience, 5*time.Millisecond)
			require.NoError(t, replicas[writers[0]].Kill())
			require.NoError(t, held.Rollback())
			start(writers[0])
		case tick%10 == 0:
			pass(1)
			i := rand.IntN(len(replicas)) // any replica will do
			require.NoError(t, replicas[i].Kill())
			start(i)
		default:
			pass(1)
		}
		testkit.Eventually(t, func() bool { return len(w.ticks()) >= tick }, patience, 5*time.Millisecond)
	}
	require.Equal(testkit.Promise(t), want, w.ticks())
}

func TestTheTenantIsPartOfATicksID(t *testing.T) {
	t.Parallel()
	id := func(tenant string) string {
		w := newTower(t, "01 02:00")
		// The second process has the ids of an earlier release. The series' row keeps it from ticking too.
		w.at("01 03:00", w.start("0 3 * * *", event.Tenant(tenant)), w.start("0 3 * * *"))
		require.Len(t, w.ticks(), 1)
		return testkit.Scan[string](t, w.db, "select event_id from millrace.outbox")
	}
	require.Equal(t, "ce5b7aff-3e8b-5071-9640-b319175eaa0c", id(""))
	acme := id("acme")
	require.Equal(t, acme, id("acme"))
	require.NotEqual(t, acme, id("globex"))
}
