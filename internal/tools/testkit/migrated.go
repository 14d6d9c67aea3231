package testkit

import (
	"context"
	"crypto/sha256"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"net/url"
	"sync"
	"testing"

	"github.com/google/uuid"
	"github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/migrations"
)

//go:embed sql/assertions.sql
var assertionsSQL string

// Migrated works like DB, but the database has Millrace's tables in the schema "millrace". AsInReadme chooses shards and driver.
// The tables also have the constraints of sql/assertions.sql.
func Migrated(t testing.TB) *sql.DB {
	t.Helper()
	db, _ := MigratedDatabase(t)
	return db
}

// MigratedDatabase works like Migrated and also returns the DSN, for code that opens its own connections.
func MigratedDatabase(t testing.TB) (*sql.DB, string) {
	t.Helper()
	ensure := manyShardsTemplate
	if isAsInReadme(t) {
		ensure = oneShardTemplate
	}
	template, err := ensure()
	require.NoError(t, err, "PostgreSQL for tests")
	dsn := copyOf(t, template)
	return Open(t, Driver(t), dsn), dsn
}

// ManyShards is the number of shards in most tests. Several shards have more ways to fail than the default of one.
const ManyShards = 64

var manyShardsTemplate, oneShardTemplate = templateWith(migrations.Config{Shards: ManyShards}), templateWith(migrations.Config{Shards: 1})

// templateWith returns a function that returns the name of a template for migrated databases.
func templateWith(config migrations.Config) func() (string, error) {
	return sync.OnceValues(func() (string, error) {
		server, err := serverDSN()
		if err != nil {
			return "", err
		}
		return ensureTemplate(server, config)
	})
}

// templateName contains a hash of the migrations, so a changed migration gets another template.
func templateName(config migrations.Config) (string, error) {
	statements, err := migrations.SQL(config)
	return fmt.Sprintf("millrace-migrated-%x", sha256.Sum256([]byte(statements+assertionsSQL)))[:40], err
}

// ensureTemplate creates the template unless the server has it, and returns its name. So the migrations run once for each server. If several
// processes create the template at the same time, the first to finish wins.
func ensureTemplate(server string, config migrations.Config) (string, error) {
	name, err := templateName(config)
	if err != nil {
		return "", err
	}
	exists, err := databaseExists(server, name)
	if err != nil || exists {
		return name, err
	}
	draft := name + "-" + uuid.NewString()[:8]
	if err := execute(server, "create database "+pq.QuoteIdentifier(draft)); err != nil {
		return "", err
	}
	if err := migrate(server, draft, config); err != nil {
		return "", err
	}
	renameErr := execute(server, fmt.Sprintf("alter database %s rename to %s", pq.QuoteIdentifier(draft), pq.QuoteIdentifier(name)))
	if renameErr == nil {
		return name, nil
	}
	if exists, err = databaseExists(server, name); err != nil || !exists {
		return "", errors.Join(renameErr, err)
	}
	return name, execute(server, "drop database "+pq.QuoteIdentifier(draft))
}

func databaseExists(server, name string) (bool, error) {
	return holds(server, "exists (select from pg_database where datname = $1)", name)
}

func migrate(server, name string, config migrations.Config) error {
	dsn, err := url.Parse(server)
	if err != nil {
		return err
	}
	db, err := sql.Open("postgres", databaseDSN(*dsn, name))
	if err != nil {
		return err
	}
	defer db.Close()
	ctx, cancel := context.WithTimeout(context.Background(), statementTimeout)
	defer cancel()
	if err := migrations.Up(ctx, db, config); err != nil {
		return err
	}
	_, err = db.ExecContext(ctx, assertionsSQL)
	return err
}
