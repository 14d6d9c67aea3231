//go:build full

package console_test

import (
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/console"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

// The test asserts how many rows the pages read, and reports the times. It has a server of its own, whose processes it
// can see. pg_stat_force_next_flush exists from PostgreSQL 15.
func TestAMillionEvents(t *testing.T) {
	t.Setenv("MILLRACE_TEST_POSTGRES_VERSION", "15")
	s := &site{t: t, dsn: testkit.StartPostgres(t, "fsync=off", "max_parallel_workers_per_gather=0").DSN()}
	s.db = testkit.Open(t, "postgres", s.dsn)
	require.NoError(t, migrations.Up(t.Context(), s.db, migrations.Config{Shards: testkit.ManyShards}))
	s.fill(1_000_000)
	s.exec("vacuum analyze")
	require.NoError(t, s.db.Close())
	s.db = testkit.Open(t, "postgres", s.dsn)
	s.db.SetMaxOpenConns(1) // one server process does all the work
	processor := func() time.Duration {
		stat, err := os.ReadFile("/proc/" + s.value("select pg_backend_pid()") + "/schedstat")
		require.NoError(t, err)
		ns, err := strconv.ParseInt(strings.Fields(string(stat))[0], 10, 64)
		require.NoError(t, err)
		return time.Duration(ns)
	}
	read := func() (scanned, fetched int) {
		s.exec("select pg_stat_force_next_flush()")
		require.NoError(t, s.db.QueryRow(`select sum(seq_tup_read), sum(idx_tup_fetch) from pg_stat_user_tables
			where relname in ('outbox', 'inbox', 'outbox_receipt_batch')`).Scan(&scanned, &fetched))
		return scanned, fetched
	}

	screens := []string{"", "", "?hours=6", "?hours=24", "failures", "failures?group=f10", "event?id=e00000010", "outbox", "consumers", "reconciliation"}
	oldTrace := "search?q=" + s.value("select md5('7')")
	for _, path := range slices.Concat(screens, []string{
		"audit", "jobs", "dlq-replay", "failures?error=customer", "retention", "failures?owner=nobody", "search?q=00000007", "search?q=key-999999", oldTrace,
		"search", "search?by=discarded", "search?q=e0009", "search?q=e00000010&by=cause", "dlq-replay?consumer=billing&event=e00000010",
	}) {
		s.serve(s.db, console.Config{}) // nothing is cached
		scannedBefore, fetchedBefore := read()
		used, began := processor(), time.Now()
		s.get(path)
		took, used := time.Since(began), processor()-used
		scanned, fetched := read()
		t.Logf("/%s: %d ms, %d ms of PostgreSQL's processor time, %d rows", path, took.Milliseconds(), used.Milliseconds(), fetched-fetchedBefore)
		assert.Equal(t, scannedBefore, scanned, "/%s scans a table", path)
		assert.Less(t, fetched-fetchedBefore, 500_000, path)
	}
	began := time.Now()
	require.Contains(t, s.get("dlq-replay"), "100,000 events")
	t.Logf("preview of replaying everything: %s", time.Since(began))
	require.Contains(t, s.pages(oldTrace), "e00000007")
	require.Contains(t, s.pages("search?q=key-7"), "e00000007")

	for _, path := range screens[1:4] {
		s.counted(path)
	}
	console.Forget(s.handler)
	_, before := read()
	used, began := processor(), time.Now()
	updates := time.NewTicker(5 * time.Second / time.Duration(len(screens)))
	defer updates.Stop()
	for n := 0; time.Since(began) < time.Minute; n++ {
		s.get(screens[n%len(screens)])
		<-updates.C
	}
	_, after := read()
	t.Logf("ten screens: %.2f%% of a core, %d rows in a minute", 100*(processor()-used).Seconds()/time.Since(began).Seconds(), after-before)
	assert.Less(t, after-before, 3_000_000, "unshared, the dead letters alone would be 8,400,000 rows")
}
