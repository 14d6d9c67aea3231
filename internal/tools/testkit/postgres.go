package testkit

import (
	"context"
	"database/sql"
	"fmt"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	_ "github.com/jackc/pgx/v5/stdlib" // driver "pgx"
	"github.com/lib/pq"
	"github.com/stretchr/testify/require"
)

// statementTimeout bounds creating and dropping a database.
const statementTimeout = time.Minute

// idleConnections is what a test's pool keeps. With the default of two, concurrent tests spend most of their time on connecting.
const idleConnections = 16

// DB opens a fresh, empty database with lib/pq. It is closed and dropped when the test ends.
func DB(t testing.TB) *sql.DB {
	t.Helper()
	db, _ := Database(t)
	return db
}

// Database works like DB and also returns the DSN, for code that opens its own connections.
func Database(t testing.TB) (*sql.DB, string) {
	t.Helper()
	dsn := DSN(t)
	return Open(t, "postgres", dsn), dsn
}

// Open opens a database with the driver "postgres" (lib/pq) or "pgx" and closes it when the test ends.
func Open(t testing.TB, driver, dsn string) *sql.DB {
	t.Helper()
	db, err := sql.Open(driver, dsn)
	require.NoError(t, err)
	db.SetMaxIdleConns(idleConnections)
	t.Cleanup(func() { _ = db.Close() }) // a test may have broken the connections on purpose
	return db
}

// DSN creates a fresh, empty database and returns its address, a URL with sslmode=disable. The database is dropped when
// the test ends, even if connections are still open.
func DSN(t testing.TB) string {
	t.Helper()
	return copyOf(t, "template1")
}

// copyOf works like DSN, but copies the given template. The template must have no open connections.
func copyOf(t testing.TB, template string, options ...string) string {
	t.Helper()
	server, err := serverDSN()
	require.NoError(t, err, "PostgreSQL for tests")
	strategy, err := copyStrategy()
	require.NoError(t, err, "PostgreSQL for tests")
	options = append(options, strategy)
	name := uniqueName(t, "test", 63)
	quoted := pq.QuoteIdentifier(name)
	require.NoError(t, onServer(fmt.Sprintf("create database %s template %s %s", quoted, pq.QuoteIdentifier(template), strings.Join(options, " "))))
	t.Cleanup(func() {
		require.NoError(t, onServer(fmt.Sprintf("drop database if exists %s with (force)", quoted)))
	})
	address, err := url.Parse(server)
	require.NoError(t, err, "MILLRACE_TEST_DATABASE_URL must be a URL")
	dsn := databaseDSN(*address, name)
	watch(t, dsn)
	return dsn
}

// copyStrategy returns the option that makes PostgreSQL copy a template's files. From version 15, the default writes each block to
// the WAL, which is slower.
var copyStrategy = sync.OnceValues(func() (string, error) {
	server, err := serverDSN()
	if err != nil {
		return "", err
	}
	choosable, err := holds(server, "current_setting('server_version_num')::integer >= 150000")
	if err != nil || !choosable {
		return "", err
	}
	return "strategy file_copy", nil
})

func databaseDSN(server url.URL, name string) string {
	server.Path = "/" + name
	query := server.Query()
	query.Set("sslmode", "disable")
	server.RawQuery = query.Encode()
	return server.String()
}

// execute runs one statement on a connection of its own, which is gone when it returns.
func execute(dsn, statement string) error {
	ctx, cancel := context.WithTimeout(context.Background(), statementTimeout)
	defer cancel()
	db, err := sql.Open("postgres", dsn)
	if err != nil {
		return err
	}
	defer db.Close()
	_, err = db.ExecContext(ctx, statement)
	return err
}

// holds evaluates a condition on a connection of its own.
func holds(dsn, condition string, args ...any) (answer bool, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), statementTimeout)
	defer cancel()
	db, err := sql.Open("postgres", dsn)
	if err != nil {
		return false, err
	}
	defer db.Close()
	err = db.QueryRowContext(ctx, "select "+condition, args...).Scan(&answer)
	return answer, err
}

// uniqueName makes a name of at most limit bytes that is legal for databases, topics and groups and names the test.
func uniqueName(t testing.TB, prefix string, limit int) string {
	legal := strings.Map(func(r rune) rune {
		switch {
		case r >= 'a' && r <= 'z', r >= '0' && r <= '9':
			return r
		case r >= 'A' && r <= 'Z':
			return r + 'a' - 'A'
		}
		return '-'
	}, t.Name())
	id := uuid.NewString()
	random := id[len(id)-12:]
	legal = legal[:min(len(legal), limit-len(prefix)-len(random)-2)]
	return prefix + "-" + legal + "-" + random
}
