//go:build gate

package year_test

import (
	"context"
	"database/sql"
	"fmt"
	"net/url"
	"os/exec"
	"path/filepath"
	"slices"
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
	blanks  map[int]string // by their shards
}

// blankTables completes a blank database. The outbox alone reads the real time, so it gets the clock that the year moves.
const blankTables = `create table effect (consumer text not null, event_id text not null, n serial);
	create table unread_poison (event_id text not null);
	alter table millrace.outbox alter created_at set default millrace.clock()`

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
	return &site{t: t, server: server, dir: testkit.StateDir(t), command: command, blanks: map[int]string{}}
}

// blank returns the database that a history copies.
func (s *site) blank(h history) string {
	shards := testkit.ManyShards
	if slices.Contains(h, oneShard) {
		shards = 1
	}
	if s.blanks[shards] == "" {
		name := fmt.Sprint("blank_", shards)
		s.copyDatabase("template1", name)
		db := s.open(name)
		defer db.Close()
		check(migrations.Up(s.t.Context(), db, migrations.Config{Shards: shards}))
		must(db.Exec(blankTables))
		s.blanks[shards] = name
	}
	return s.blanks[shards]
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
