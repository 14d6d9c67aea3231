//go:build gate

package migrations_test

import (
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestAnUpgradeOutwaitsAHandlerWhileWritersPass(t *testing.T) {
	t.Parallel()
	const waitsLong = `select exists (select from pg_locks join pg_database d on d.oid = database
		where datname = current_database() and waitstart < clock_timestamp() - interval '500 ms')`
	for _, way := range []string{"up", "script"} {
		db, _ := databaseAt(t, 25) // the next migration locks the outbox, and a later one the inbox
		handler, script := hold(t, db, "inbox"), scriptFrom(t, 25)
		logger, done := watermill.NewCaptureLogger(), make(chan error, 1)
		go func() {
			if way == "up" {
				done <- migrations.Up(t.Context(), db, migrations.Config{Logger: logger})
				return
			}
			_, err := db.ExecContext(t.Context(), script)
			done <- err
		}()
		require.Eventually(t, func() bool { return testkit.Scan[bool](t, db, waitsLong) }, 6*testTimeout, pollInterval, way)
		testkit.Exec(t, handler, "lock table millrace.outbox, millrace.outbox_timer, millrace.aggregate_version in row exclusive mode nowait")
		require.NoError(t, handler.Commit())
		require.NoError(t, <-done, way)
		require.Equal(t, newest, testkit.Scan[int](t, db, newestVersion))
		if way == "up" {
			require.Contains(t, logger.Captured()[watermill.InfoLogLevel][0].Fields["remedy"], "consumer pause")
		}
	}
}

func TestLockWaitOutwaitsARequestThatHoldsTheOutbox(t *testing.T) {
	t.Parallel()
	const waitsLong = `select exists (select from pg_locks join pg_database d on d.oid = database
		where datname = current_database() and waitstart < clock_timestamp() - interval '500 ms')`
	config := migrations.Config{LockWait: time.Minute}
	script, err := migrations.SQLFrom(config, 59)
	require.NoError(t, err)
	for _, way := range []string{"up", "script"} {
		db, _ := databaseAt(t, 59)
		request, done := hold(t, db, "outbox"), make(chan error, 1)
		go func() {
			if way == "up" {
				done <- migrations.Up(t.Context(), db, config)
				return
			}
			_, err := db.ExecContext(t.Context(), script)
			done <- err
		}()
		require.Eventually(t, func() bool { return testkit.Scan[bool](t, db, waitsLong) }, 6*testTimeout, pollInterval, way)
		require.NoError(t, request.Commit())
		require.NoError(t, <-done, way)
		require.Equal(t, newest, testkit.Scan[int](t, db, newestVersion))
	}
}

func TestAWaitForTheOutboxNamesLockWait(t *testing.T) {
	t.Parallel()
	db, _ := databaseAt(t, 59)
	request := hold(t, db, "outbox")
	logger, done := watermill.NewCaptureLogger(), make(chan error, 1)
	go func() { done <- migrations.Up(t.Context(), db, migrations.Config{Logger: logger}) }()
	require.Eventually(t, func() bool { return len(logger.Captured()[watermill.InfoLogLevel]) > 0 }, 6*testTimeout, pollInterval)
	require.Regexp(t, "migrate up --lock-wait DURATION.*wait too", logger.Captured()[watermill.InfoLogLevel][0].Fields["remedy"])
	require.NoError(t, request.Commit())
	require.NoError(t, <-done)
	require.ErrorContains(t, migrations.Config{LockWait: time.Millisecond}.Validate(), "LockWait 1ms")
}

func TestAScriptThatGivesUpNamesThePause(t *testing.T) {
	t.Parallel()
	db, _ := databaseAt(t, 32)
	hold(t, db, "inbox")
	_, err := db.ExecContext(t.Context(), scriptFrom(t, 32))
	require.Equal(t, postgres.LockNotAvailable, postgres.State(err))
	require.Regexp(t, "millrace.inbox is in use.*consumer pause.*consumer resume", err.Error())
}
