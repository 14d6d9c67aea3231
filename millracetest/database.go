package millracetest

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/connstring"
	"github.com/millrace-go/millrace/migrations"
)

const (
	serverVariable = "MILLRACE_TEST_DATABASE_URL"
	// startTimeout covers a first start, which may download PostgreSQL.
	startTimeout = 5 * time.Minute
)

//go:embed sql/rounds.sql
var roundsSQL string

// server creates and drops the databases of tests.
type server struct {
	address connstring.Address
	admin   *sql.DB
}

func findServer(address string) (s server, err error) {
	if address = strings.TrimSpace(cmp.Or(address, os.Getenv(serverVariable))); address == "" {
		if address, err = ownServer(); err != nil {
			return s, err
		}
	}
	s.address, err = connstring.Parse(address)
	if err != nil || !s.address.IsURL() {
		return s, errors.Join(fmt.Errorf("ServerURL or %s must be a URL, such as postgres://user:password@localhost:5432/postgres", serverVariable), err)
	}
	if s.admin, err = postgres.OpenDB("pgx/v5", address); err == nil {
		s.admin.SetMaxIdleConns(0) // it is idle during the whole test
	}
	return s, err
}

// explainRefusal replaces the remedy for a service that gets no connection, because the kit sets the size of its pools itself.
func explainRefusal(err error) error {
	if postgres.State(err) != postgres.TooManyConnections {
		return postgres.ExplainTLS(err)
	}
	return fmt.Errorf("%s: each running test needs up to %d connections, and as many again with Kit.Pool: "+
		"lower -parallel and -p of go test, or raise the server's limit, such as max_connections", postgres.Message(err), connections)
}

func (s server) urlOf(database string) string { return s.address.WithDatabase(database).Encode() }

// create copies a template and returns the name of the copy.
func (s server) create(ctx context.Context, template string) (string, error) {
	name := "millracetest_" + strings.ToLower(rand.Text())
	_, err := postgres.Exec(ctx, s.admin, "create database "+name+" template "+template)
	if postgres.State(err) == postgres.InsufficientPrivilege {
		err = fmt.Errorf("give the role the CREATEDB privilege: %w", err)
	}
	return name, err
}

func (s server) drop(name string) error {
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	_, err := postgres.Exec(ctx, s.admin, "drop database if exists "+name+" with (force)")
	return err
}

// migrating keeps parallel tests from building the same template.
var migrating sync.Mutex

// template returns the name of a migrated database, which stays on the server for later runs. It gets that name only when it is
// complete. If several processes build it, the first to finish wins.
func (s server) template(ctx context.Context, schema string) (name string, err error) {
	config := migrations.Config{Schema: schema}
	script, err := migrations.SQL(config)
	if err != nil {
		return "", err
	}
	name = fmt.Sprintf("millracetest_template_%.12x", sha256.Sum256([]byte(s.address.User()+script+roundsSQL)))
	migrating.Lock()
	defer migrating.Unlock()
	if found, err := s.has(ctx, name); found || err != nil {
		return name, err
	}
	draft, err := s.create(ctx, "template1")
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, s.drop(draft)) }()
	if err := migrate(ctx, s.urlOf(draft), config); err != nil {
		return "", err
	}
	_, refused := postgres.Exec(ctx, s.admin, "alter database "+draft+" rename to "+name)
	if found, err := s.has(ctx, name); !found {
		return "", errors.Join(refused, err)
	}
	return name, nil
}

func (s server) has(ctx context.Context, database string) (found bool, err error) {
	err = postgres.QueryRow(ctx, s.admin, "select exists (select from pg_database where datname = $1)", database).Scan(&found)
	return found, err
}

func migrate(ctx context.Context, address string, config migrations.Config) error {
	db, err := postgres.OpenDB("pgx/v5", address)
	if err != nil {
		return err
	}
	defer db.Close()
	if err := migrations.Up(ctx, db, config); err != nil {
		return err
	}
	return adopt(ctx, db, config.Schema)
}

// adopt adds the kit's own objects to a migrated database.
func adopt(ctx context.Context, db *sql.DB, schema string) error {
	status, err := migrations.Status(ctx, db, migrations.Config{Schema: schema})
	if err != nil {
		return err
	}
	if applied := slices.IndexFunc(status, func(m migrations.Migration) bool { return !m.Applied }); applied >= 0 {
		return fmt.Errorf(`schema %q has version %d of %d: add the script of "millrace migrate sql --from %[2]d" to your migrations`, schema, applied, len(status))
	}
	_, err = postgres.Exec(ctx, db, postgres.Statement(roundsSQL, schema))
	return err
}
