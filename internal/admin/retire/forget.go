package retire

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/base/kind"
	"github.com/millrace-go/millrace/internal/base/sentinel"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/archive"
)

//go:embed sql/cleaner_forget.sql
var cleanerForgetSQL string

// ForgetCleaner deletes the recorded settings of a retired cleaner, so that other cleaners no longer yield to it. Their
// messages have its name. It writes an audit entry. A cleaner that still runs is recorded again at its next pass. A dry run only looks
// the name up. For an unknown name, the error matches inbox.ErrNotFound.
func (o Operator) ForgetCleaner(ctx context.Context, name string, by inbox.By, dryRun bool) error {
	var known bool
	err := by.Validate()
	if err == nil {
		err = postgres.QueryRow(ctx, o.DB, o.Rules.Query(cleanerForgetSQL), name, by.Actor, by.Reason, dryRun).Scan(&known)
	}
	if err == nil && !known {
		err = sentinel.New(sentinel.NotFound, fmt.Sprintf("no cleaner is recorded as %q: take the name from the service's log", name))
	}
	if err != nil {
		return fmt.Errorf("retention: forget: %w", err)
	}
	return nil
}

//go:embed sql/archive_forget.sql
var archiveForgetSQL string

// ErrArchiveExists means that a directory still has files of an archive.
var ErrArchiveExists = kind.Conflict.New("the archive still exists")

// ForgetArchive records that an archive is gone, so that erasures no longer search or name its directory. Until then, the database
// remembers every archive that a cleaner has run with, even after ForgetCleaner. ForgetArchive writes an audit entry. A
// cleaner that still has the directory records it again at its next pass. A dry run only checks.
//
// It returns ErrArchiveExists if this machine has archived events in dir. For an unknown directory, the error matches
// inbox.ErrNotFound.
func (o Operator) ForgetArchive(ctx context.Context, dir string, by inbox.By, dryRun bool) error {
	if err := o.forgetArchive(ctx, dir, by, dryRun); err != nil {
		return fmt.Errorf("retention: forget: %w", err)
	}
	return nil
}

func (o Operator) forgetArchive(ctx context.Context, dir string, by inbox.By, dryRun bool) error {
	dir, err := filepath.Abs(dir)
	if err := errors.Join(err, by.Validate()); err != nil {
		return err
	}
	files, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if slices.ContainsFunc(files, func(file fs.DirEntry) bool { return strings.HasSuffix(file.Name(), archive.Suffix) }) {
		return fmt.Errorf("%w: erasures would miss the events in %s. It may have their only copy: if nobody needs them, delete the files first", ErrArchiveExists, dir)
	}
	var known pq.StringArray
	if err := postgres.QueryRow(ctx, o.DB, o.Rules.Query(archiveForgetSQL), dir, by.Actor, by.Reason, dryRun).Scan(&known); err != nil {
		return err
	}
	if !slices.Contains(known, dir) {
		return sentinel.New(sentinel.NotFound, fmt.Sprintf("no archive is recorded as %q: the recorded ones are %q", dir, []string(known)))
	}
	return nil
}
