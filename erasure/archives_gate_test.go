//go:build gate

package erasure_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/erasure"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/retire"
	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/format/archive"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/retention"
)

// archived returns a rig whose archive has event e of customer 42, two copies of it, and an event of customer 43.
func archived(t *testing.T) (r *rig, file string) {
	t.Helper()
	r = newRig(t)
	r.write("e", "42", secret)
	r.write("kept", "43", other)
	r.exec(`insert into millrace.outbox (event_id, topic, payload, metadata, created_at) values
		('dlq:billing:correction:1', 'customers.dlq', $1, '{"original_event_id": "correction"}', now() - interval '1 day'),
		('correction', 'customers', $1, '{"corrects_event_id": "e"}', now() - interval '1 day')`, []byte(secret))
	r.send()
	r.archive(nil)
	files := r.holders(secret)
	require.Len(t, files, 1, "only the archive has the name")
	return r, filepath.Join(r.dir, files[0])
}

func restore(t *testing.T, r *rig, dir string) retention.Restored {
	t.Helper()
	restored, err := retention.Restore(t.Context(), r.db, retention.RestoreConfig{Archive: dir}, by)
	require.NoError(t, err)
	return restored
}

func TestArchivedEventsAreErasedAndTheOthersCanBeRestored(t *testing.T) {
	t.Parallel()
	r, file := archived(t)
	copied := t.TempDir()
	require.NoError(t, os.CopyFS(copied, os.DirFS(r.dir)))
	content, err := os.ReadFile(file)
	require.NoError(t, err)
	for name, part := range map[string][]byte{"without-manifest.jsonl.gz": content, ".unfinished-1": content[:len(content)-4]} { // of cleaners that died
		require.NoError(t, os.WriteFile(filepath.Join(r.dir, name), part, 0o600))
	}
	require.NoError(t, os.Chmod(file, 0o640))
	r.exec(`insert into millrace.external_effect values ('mailer', 'e', 'mail', 'k', 'done', $1)`, []byte(secret))

	report := r.erase(customer)
	require.Empty(t, r.holders(secret))
	require.EqualValues(t, 6, report.Erased["archives"])
	require.Contains(t, report.Files, file)
	info, err := os.Stat(file)
	require.NoError(t, err)
	require.EqualValues(t, 0o640, info.Mode().Perm())

	require.Equal(t, retention.Restored{Files: 1, Rows: 1, Erased: 3}, restore(t, r, copied), "a copy from before the erasure")
	require.Empty(t, r.holders(secret))
	elsewhere := newRig(t)
	require.Equal(t, retention.Restored{Files: 1, Rows: 1, Erased: 3}, restore(t, elsewhere, r.dir))
	require.Equal(t, []string{"outbox.metadata", "outbox.payload"}, elsewhere.holders(other))
}

func TestTheCleanersArchiveIsFoundWithoutBeingNamedAndAMissingOneIsReported(t *testing.T) {
	t.Parallel()
	r, _ := archived(t)
	request, absent := customer, filepath.Join(r.dir, "absent")
	request.Archives = []string{absent}
	report, err := erasure.Erase(t.Context(), r.eraser, request, by)
	require.ErrorIs(t, err, erasure.ErrIncomplete)
	require.Empty(t, r.holders(secret))
	require.Contains(t, fmt.Sprint(report.Remains), absent+" does not exist here")
}

func TestAnArchiveWithoutFilesIsNotMissing(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	cleaner, err := retention.NewCleaner(r.db, retention.Config{Archive: filepath.Join(t.TempDir(), "unused")}, nil)
	require.NoError(t, err)
	_, err = cleaner.Clean(t.Context())
	require.NoError(t, err)
	r.write("e", "42", secret)
	r.send()
	r.erase(customer)
}

func TestAnArchiveOutlivesItsCleanerUntilAPersonSaysThatItIsGone(t *testing.T) {
	t.Parallel()
	r, _ := archived(t)
	operator := retire.Operator{DB: r.db}
	require.NoError(t, operator.ForgetCleaner(t.Context(), r.text("select name from millrace.retention_cleaner"), by, false))
	require.ErrorIs(t, operator.ForgetArchive(t.Context(), r.dir, by, false), retire.ErrArchiveExists)
	_, err := erasure.Erase(t.Context(), r.eraser, customer, by)
	require.NoError(t, err)
	require.Empty(t, r.holders(secret))

	require.NoError(t, os.RemoveAll(r.dir))
	require.NoError(t, operator.ForgetArchive(t.Context(), r.dir, by, true))
	onlyArchived := erasure.Request{AggregateType: "customer", AggregateID: "43"}
	_, err = erasure.Erase(t.Context(), r.eraser, onlyArchived, by)
	require.ErrorIs(t, err, outboxdb.ErrNotFound)
	require.ErrorContains(t, err, r.dir+" does not exist here")

	require.NoError(t, operator.ForgetArchive(t.Context(), r.dir, by, false))
	require.Equal(t, r.dir, r.text("select subject from millrace.audit where action = 'retention.forget_archive'"))
	require.ErrorIs(t, operator.ForgetArchive(t.Context(), r.dir, by, false), inbox.ErrNotFound)
	_, err = erasure.Erase(t.Context(), r.eraser, onlyArchived, by)
	require.NotContains(t, err.Error(), r.dir)
}

func TestTheArchivesOfADatabaseOfFormat26AreErasedAfterItsMigration(t *testing.T) {
	t.Parallel()
	for name, then := range map[string]string{
		"recorded": "select",
		"forgotten": `with gone as (delete from millrace.retention_cleaner returning *)
			insert into millrace.audit (actor, action, subject, reason, detail) select 'ann', 'retention.forget_cleaner', name, 'moved', policy from gone`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r, _ := archived(t)
			script, err := migrations.SQL(migrations.Config{})
			require.NoError(t, err)
			const last = "is_applied) values (26, true);"
			script, _, found := strings.Cut(script, last)
			require.True(t, found)
			old, _ := testkit.Database(t)
			testkit.Exec(t, old, script+last)
			testkit.Exec(t, old, "insert into millrace.retention_cleaner (policy, name) values ($1::text::jsonb, 'shop/1')",
				r.text("select policy from millrace.retention_cleaner"))
			testkit.Exec(t, old, then)

			require.NoError(t, migrations.Up(t.Context(), old, migrations.Config{}))
			testkit.Exec(t, old, "delete from millrace.retention_cleaner") // as after 35 days
			report, err := erasure.Erase(t.Context(), old, customer, by)
			require.NoError(t, err)
			require.EqualValues(t, 3, report.Erased["archives"])
			require.Empty(t, r.holders(secret))
			restored, err := retention.Restore(t.Context(), old, retention.RestoreConfig{Archive: r.dir}, by)
			require.NoError(t, err)
			require.Equal(t, retention.Restored{Files: 1, Rows: 1, Erased: 3}, restored)
		})
	}
}

func TestACleanerThatHasReadTheEventArchivesItWithoutContent(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.write("e", "42", secret)
	r.send()
	r.archive(func(context.Context, []retention.Event) error {
		r.erase(customer)
		return nil
	})
	require.Empty(t, r.holders(secret))
	require.Equal(t, "0", r.text("select count(*) from millrace.outbox"))
}

func TestAnInterruptedRewriteLeavesARestorableArchiveAndIsFinishedLater(t *testing.T) {
	t.Parallel()
	r, file := archived(t)
	manifest := strings.TrimSuffix(file, ".jsonl.gz") + ".manifest.json"
	old, err := os.ReadFile(manifest)
	require.NoError(t, err)
	r.erase(customer)
	require.NoError(t, os.Rename(manifest, manifest+".next"))
	require.NoError(t, os.WriteFile(manifest, old, 0o600))

	require.EqualValues(t, 1, restore(t, newRig(t), r.dir).Rows)
	r.erase(erasure.Request{AggregateType: "customer", AggregateID: "43"})
	require.NoFileExists(t, manifest+".next")
	require.EqualValues(t, 4, restore(t, newRig(t), r.dir).Erased)
}

func TestADamagedFileIsReportedAndAnEditedOneStaysRefused(t *testing.T) {
	t.Parallel()
	r, file := archived(t)
	manifest := strings.TrimSuffix(file, ".jsonl.gz") + ".manifest.json"
	content, err := os.ReadFile(manifest)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(manifest, []byte(strings.Replace(string(content), `"sha256": "`, `"sha256": "0`, 1)), 0o600))
	require.NoError(t, os.WriteFile(filepath.Join(r.dir, "cut.jsonl.gz"), []byte("no gzip"), 0o600))

	_, err = r.try(customer)
	require.ErrorIs(t, err, erasure.ErrIncomplete)
	require.ErrorContains(t, err, "cut.jsonl.gz")
	require.Empty(t, r.holders(secret))
	_, err = retention.Restore(t.Context(), testkit.Migrated(t), retention.RestoreConfig{Archive: r.dir}, by)
	require.ErrorIs(t, err, archive.ErrDamaged)
}

func TestAPoisonCopyWithADerivedIDIsListedWhileTheOutboxHasIt(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.exec(`with listed as (insert into millrace.outbox_copy values ('00000000-0000-5000-8000-', 'a') returning *)
		insert into millrace.outbox (event_id, topic, payload, metadata, created_at)
		select id_prefix || '000000000001', 'poison', convert_to($1, 'UTF8'),
		       jsonb_build_object('millrace_poisoned_id', original, 'millrace_copy_prefix', id_prefix), now() - interval '1 day' from listed`, secret)
	r.send()
	r.archive(nil)
	require.Equal(t, "0", r.text("select count(*) from millrace.outbox_copy"))
	_, err := retention.Restore(t.Context(), r.db, retention.RestoreConfig{Archive: r.dir}, by)
	require.NoError(t, err)
	require.Equal(t, "a", r.text("select original from millrace.outbox_copy"))
	r.erase(erasure.Request{EventIDs: []string{"a"}})
	require.Empty(t, r.holders(secret))
}
