package consumer_test

import (
	"context"
	"database/sql"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

// heartbeat sends a heartbeat as 0.4.0 does. Each process has a route for the type that bears its name.
func heartbeat(t *testing.T, db *sql.DB, name string) {
	t.Helper()
	testkit.Exec(t, db, `select millrace.declare_consumers(md5($1)::uuid, $1, jsonb_build_array(jsonb_build_object(
		'consumer', 'mail', 'topic', 'orders', 'types', array[$1], 'others', false, 'starting', true)))`, name)
}

func passes(t *testing.T, db *sql.DB, interval string) {
	t.Helper()
	testkit.Exec(t, db, "update millrace.inbox_process set seen_at = seen_at - $1::text::interval", interval)
}

func live(t *testing.T, db *sql.DB) []string {
	t.Helper()
	return testkit.Column[string](t, db, "select types[1] from millrace.inbox_route order by 1")
}

func TestSilenceCountsOnlyWhileOthersReachTheDatabase(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	testkit.Exec(t, db, "create or replace function millrace.clock() returns timestamptz language sql as $$select timestamptz '2030-01-01'$$")
	heartbeat(t, db, "canary")
	heartbeat(t, db, "old")
	passes(t, db, "1 hour")
	require.Equal(t, []string{"canary", "old"}, live(t, db), "nobody is back yet")

	heartbeat(t, db, "restarted")
	for range 4 {
		passes(t, db, "10 s")
		heartbeat(t, db, "old")
	}
	require.Equal(t, []string{"canary", "old", "restarted"}, live(t, db))
	passes(t, db, "10 s")
	require.Equal(t, []string{"old", "restarted"}, live(t, db))
	passes(t, db, "1 hour")
	require.Equal(t, []string{"old", "restarted"}, live(t, db), "another outage revives nobody")
}

func TestAStoppedProcessLivesForAMinute(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	p := roster.NewProcess(db, "millrace", watermill.NopLogger{})
	p.Add(roster.Entry{Consumer: "mail", Topic: "orders", Types: []string{"stopped"}})
	require.NoError(t, p.Declare(t.Context()))
	p.Live(t.Context(), func() bool { return true }, func(context.Context) error { return nil })
	require.Equal(t, []string{"stopped"}, live(t, db))
	passes(t, db, "61 s")
	require.Empty(t, live(t, db))
}

func TestAnUpgradeKeepsTheDeclaredProcesses(t *testing.T) {
	t.Parallel()
	script, err := migrations.SQL(migrations.Config{})
	require.NoError(t, err)
	const last = "is_applied) values (33, true);"
	script, _, found := strings.Cut(script, last)
	require.True(t, found)
	db, _ := testkit.Database(t)
	testkit.Exec(t, db, script+last)
	heartbeat(t, db, "dead")
	passes(t, db, "55 s")
	heartbeat(t, db, "old")
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{}))
	passes(t, db, "1 hour")
	require.Equal(t, []string{"old"}, live(t, db))
}
