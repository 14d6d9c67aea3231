package testkit

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/service"
)

// BaseBackup copies a running server without its WAL, and returns the configuration of the copy. It does the work of pg_basebackup,
// which a downloaded PostgreSQL lacks.
func BaseBackup(t testing.TB, server *service.Postgres) service.PostgresConfig {
	t.Helper()
	db := Open(t, "postgres", server.DSN())
	db.SetMaxOpenConns(1) // a backup belongs to its session
	start, stop := "pg_backup_start('test', true)", "pg_backup_stop(false)"
	if Scan[int](t, db, "show server_version_num") < 150000 {
		start, stop = "pg_start_backup('test', true, false)", "pg_stop_backup(false, false)"
	}
	config := server.Config()
	config.StateDir = StateDir(t)
	Exec(t, db, "select "+start)
	require.NoError(t, copyRunning(filepath.Dir(dataDir(server.Config())), filepath.Dir(dataDir(config))))
	writeData(t, config, "backup_label", Scan[string](t, db, "select labelfile from "+stop))
	require.NoError(t, db.Close())
	return config
}

// RecoverTo starts a BaseBackup, replays the WAL of the stopped server up to a point in time, and waits until the copy takes writes.
func RecoverTo(t testing.TB, backup service.PostgresConfig, stopped *service.Postgres, point time.Time) *service.Postgres {
	t.Helper()
	writeData(t, backup, "recovery.signal", "")
	writeData(t, backup, "postgresql.auto.conf", fmt.Sprintf("restore_command = 'cp %s/pg_wal/%%f %%p'\nrecovery_target_time = '%s'\nrecovery_target_action = promote",
		dataDir(stopped.Config()), point.Format("2006-01-02 15:04:05.000000-07:00")))
	server := startPostgres(t, backup)
	AwaitQuery(t, Open(t, "postgres", server.DSN()), false, time.Minute, standbyTick, "select pg_is_in_recovery()")
	return server
}

func copyRunning(from, to string) error {
	return filepath.WalkDir(from, func(path string, entry fs.DirEntry, err error) error {
		if err == nil {
			err = copyEntry(path, filepath.Join(to, strings.TrimPrefix(path, from)), entry)
		}
		if errors.Is(err, fs.ErrNotExist) { // the server has removed the file since, and its WAL says so
			return nil
		}
		return err
	})
}

func copyEntry(from, to string, entry fs.DirEntry) error {
	info, err := entry.Info()
	switch {
	case err != nil:
	case entry.IsDir():
		err = os.Mkdir(to, info.Mode().Perm())
	case strings.Contains(from, "/pg_wal/") && filepath.Ext(from) != ".history", slices.Contains([]string{"postmaster.pid", "port"}, entry.Name()):
		return nil
	default:
		var content []byte
		if content, err = os.ReadFile(from); err == nil {
			err = os.WriteFile(to, content, info.Mode().Perm())
		}
	}
	if err != nil {
		return err
	}
	return ownLike(info, to)
}

// writeData writes a file into the data directory of a stopped server.
func writeData(t testing.TB, config service.PostgresConfig, name, content string) {
	t.Helper()
	dir, err := os.Stat(dataDir(config))
	require.NoError(t, err)
	file := filepath.Join(dataDir(config), name)
	require.NoError(t, os.WriteFile(file, []byte(content), 0o600))
	require.NoError(t, ownLike(dir, file))
}

// ownLike gives a file the owner of another, because root's servers run as another user.
func ownLike(other fs.FileInfo, file string) error {
	return os.Chown(file, int(other.Sys().(*syscall.Stat_t).Uid), -1)
}

func dataDir(config service.PostgresConfig) string {
	return filepath.Join(config.StateDir, "postgres", "data")
}
