//go:build gate

package year_test

import (
	"context"
	"database/sql"
	"fmt"
	"net/url"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/service"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

// site is what the histories of a test use one after the other: the millrace command, and a PostgreSQL that they may restart.
type site struct {
	t       *testing.T
	server  *service.Postgres
	dir     string
	command string
}

// blank is the database that each history copies. The outbox alone reads the real time, so it gets the clock that the year moves.
const (
	blank       = "blank"
	blankTables = `create table effect (consumer text not null, event_id text not null);
		alter table millrace.outbox alter created_at set default millrace.clock()`
)

// buildCommand returns the path of the millrace command.
func buildCommand(t *testing.T) string {
	t.Helper()
	command := filepath.Join(t.TempDir(), "millrace")
	out, err := exec.Command("go", "build", "-buildvcs=false", "-ldflags=-s", "-o", command, "github.com/millrace-go/millrace/cmd/app").CombinedOutput()
	require.NoError(t, err, "%s", out)
	return command
}

func newSite(t *testing.T, command string) *site {
	t.Helper()
	server := testkit.StartPostgres(t, "fsync=off", "jit=off", "autovacuum=off", "shared_buffers=32MB")
	s := &site{t: t, server: server, dir: testkit.StateDir(t), command: command}
	s.copyDatabase("template1", blank)
	db := s.open(blank)
	defer db.Close()
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{}))
	testkit.Exec(t, db, blankTables)
	return s
}

func (s *site) address(database string) string {
	address := must(url.Parse(s.server.DSN()))
	address.Path = "/" + database
	return address.String()
}

func (s *site) open(database string) *sql.DB {
	db := must(sql.Open("pgx", s.address(database)))
	db.SetMaxIdleConns(8) // a new connection costs more than most statements
	return db
}

// copyDatabase replaces the database to.
func (s *site) copyDatabase(from, to string) {
	db := s.open("postgres")
	defer db.Close()
	must(db.Exec(fmt.Sprintf("drop database if exists %s with (force)", to)))
	must(db.Exec(fmt.Sprintf("create database %s template %s", to, from)))
}

// database is the database of one service.
type database struct {
	*sql.DB
	name string
}

// setClock moves Millrace's clock ahead of the real one.
func (d *database) setClock(ahead time.Duration) {
	must(d.Exec(fmt.Sprintf("create or replace function millrace.clock() returns timestamptz language sql volatile as "+
		"$$select clock_timestamp() + %d * interval '1 second'$$", int64(ahead.Seconds()))))
}

func (d *database) column(query string, args ...any) (all []string) {
	rows := must(d.QueryContext(context.Background(), query, args...))
	defer rows.Close()
	for rows.Next() {
		var one string
		check(rows.Scan(&one))
		all = append(all, one)
	}
	check(rows.Err())
	return all
}
