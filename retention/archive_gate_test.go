//go:build gate

package retention_test

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/format/archive"
	"github.com/millrace-go/millrace/internal/retentionrule"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/retention"
)

func TestARestoreIntoAnotherDatabaseIsNotSentEither(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.written("e", 30, 20*day)
	r.sent("%")
	r.reconciled()
	archive := t.TempDir()
	r.clean(retention.Config{Archive: archive})
	other := testkit.Migrated(t)
	k := &kafka{got: map[string]int{}}
	end := r.relay(k, other)
	r.publish(k, other, "own")
	config := retention.RestoreConfig{Archive: archive}
	_, err := retention.Restore(t.Context(), other, config, operator)
	require.ErrorIs(t, err, retentionrule.ErrUnpassed, "a relay would take them for new ones")
	end()
	restored, err := retention.Restore(t.Context(), other, config, operator)
	require.NoError(t, err)
	require.EqualValues(t, 30, restored.Rows)
	end = r.relay(k, other)
	defer end()
	r.publish(k, other, "later") // at a position behind theirs
	require.Len(t, k.got, 2)
}

func TestARestoreNeverReplacesAnotherContent(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.written("e", 5, 20*day)
	r.sent("%")
	r.reconciled()
	archive := t.TempDir()
	r.clean(retention.Config{Archive: archive})
	r.exec("insert into millrace.outbox (event_id, topic, payload) values ('e-3', 'orders', 'another')")
	_, err := retention.Restore(t.Context(), r.db, retention.RestoreConfig{Archive: archive}, operator)
	require.ErrorIs(t, err, retentionrule.ErrDifferent)
	require.ErrorContains(t, err, "e-3")
	require.EqualValues(t, 1, r.count("select count(*) from millrace.outbox"), "nothing of the batch is brought back")
}

func TestADamagedArchiveIsRefused(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.written("e", 5, 20*day)
	r.sent("%")
	r.reconciled()
	dir := t.TempDir()
	file := filepath.Join(dir, r.clean(retention.Config{Archive: dir}).Files[0])
	content, err := os.ReadFile(file)
	require.NoError(t, err)
	manifests, err := archive.Manifests(dir)
	require.NoError(t, err)
	require.Equal(t, 5, manifests[0].Rows)
	require.Less(t, manifests[0].FirstPosition, manifests[0].LastPosition)
	content[len(content)/2] ^= 1
	require.NoError(t, os.WriteFile(file, content, 0o600))
	_, err = retention.Restore(t.Context(), r.db, retention.RestoreConfig{Archive: dir}, operator)
	require.ErrorIs(t, err, archive.ErrDamaged)
	_, err = retention.Restore(t.Context(), r.db, retention.RestoreConfig{Archive: dir, Files: []string{"absent"}}, operator)
	require.ErrorIs(t, err, archive.ErrDamaged)
	require.Zero(t, r.count("select count(*) from millrace.outbox"))
}

// Go encodes a nil map as JSON null, and relays accept that.
func TestRestoredMetadataMayBeNull(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.written("e", 3, 20*day)
	r.exec(`update millrace.outbox set metadata = 'null' where event_id = 'e-2'`)
	r.sent("%")
	r.reconciled()
	before := r.text(everything)
	archive := t.TempDir()
	require.EqualValues(t, 3, r.clean(retention.Config{Archive: archive}).Deleted["outbox"])
	_, err := retention.Restore(t.Context(), r.db, retention.RestoreConfig{Archive: archive}, operator)
	require.NoError(t, err)
	require.Equal(t, before, r.text(everything))
}

func TestAnArchivesDirectoryMayBeNamedLikeAPattern(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	archive := filepath.Join(t.TempDir(), "orders[eu]")
	require.NoError(t, os.Mkdir(archive, 0o700))
	r.written("e", 3, 20*day)
	r.sent("%")
	r.reconciled()
	require.EqualValues(t, 3, r.clean(retention.Config{Archive: archive}).Deleted["outbox"])
	restored, err := retention.Restore(t.Context(), r.db, retention.RestoreConfig{Archive: archive}, operator)
	require.NoError(t, err)
	require.EqualValues(t, 3, restored.Rows)
}

// A batch that was archived and then had to stay is archived again.
func TestADryRunCountsAnEventOnceThatWasArchivedTwice(t *testing.T) {
	r := newRig(t)
	r.written("e", 5, 20*day)
	r.sent("%")
	r.reconciled()
	archive := t.TempDir()
	begun := false
	config := retention.Config{Archive: archive, Referenced: func(context.Context, []retention.Event) error {
		if !begun {
			r.exec(`insert into millrace.ledger_run (id, state, snapshot, lsn, anchor, watermark, plan) values (gen_random_uuid(), 'running', pg_current_snapshot(), pg_current_wal_lsn(), millrace.anchor(), clock_timestamp(), '{}')`)
		}
		begun = true
		return nil
	}}
	stopped, err := r.cleaner(config).Clean(t.Context())
	require.NoError(t, err)
	require.NotEmpty(t, stopped.Stopped)
	r.exec("update millrace.ledger_run set state = 'abandoned' where state = 'running'")
	require.EqualValues(t, 5, r.clean(config).Deleted["outbox"])
	counted, err := retention.Restore(t.Context(), r.db, retention.RestoreConfig{Archive: archive, DryRun: true}, operator)
	require.NoError(t, err)
	restored, err := retention.Restore(t.Context(), r.db, retention.RestoreConfig{Archive: archive}, operator)
	require.NoError(t, err)
	require.Equal(t, restored.Rows, counted.Rows)
}

func TestARestoreAndACleanerDoNotLockEachOtherUp(t *testing.T) {
	t.Parallel()
	from := newRig(t)
	from.written("e", 3, 20*day)
	from.sent("%")
	from.reconciled()
	archive := t.TempDir()
	require.EqualValues(t, 3, from.clean(retention.Config{Archive: archive}).Deleted["outbox"])
	r := newRig(t)
	cleaner, err := testkit.Open(t, "postgres", r.dsn).BeginTx(t.Context(), nil) // what controlLockSQL and outbox_delete.sql lock
	require.NoError(t, err)
	defer cleaner.Rollback() //nolint:errcheck // it only locks
	testkit.Exec(t, cleaner, "select one from millrace.ledger_control for update")
	restored := make(chan error, 1)
	go func() {
		_, err := retention.Restore(t.Context(), r.db, retention.RestoreConfig{Archive: archive}, operator)
		restored <- err
	}()
	require.Eventually(t, func() bool { return r.count(lockWaits) > 0 }, time.Minute, 5*time.Millisecond)
	_, deleted := cleaner.Exec("delete from millrace.outbox where event_id = 'none'")
	if deleted == nil {
		deleted = cleaner.Commit()
	}
	require.NoError(t, <-restored)
	require.NoError(t, deleted)
}
