package migrations

import (
	"context"
	"database/sql"
	_ "embed"
	"fmt"
	"regexp"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/objects"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/backoff"
)

const (
	// logEvery is the time between two log lines about one wait.
	logEvery = 30 * time.Second

	// lockKey is the advisory lock of a schema's migrations; $1 = the schema's name.
	lockKey = "hashtextextended('millrace migrations of ' || $1, 0)"
)

var (
	//go:embed sql/limits.sql
	limitsSQL string
	//go:embed sql/holders.sql
	holdersSQL string
	//go:embed sql/holding.sql
	holdingSQL string
	//go:embed sql/status.sql
	statusSQL string
)

const keptTablesSQL = `select relname::text from pg_class where relnamespace = to_regnamespace(quote_ident($1)) and relkind = 'r' and relname = any($2::text[])`

// migrator changes a schema step by step. Its lock belongs to a transaction: behind a pooler, a session's lock would stay on a
// connection that nobody can reach.
type migrator struct {
	db      *sql.DB
	config  Config
	shards  int // as the caller gave it; 0 accepts any number
	scripts []script
	created *objects.Names // nil until the method names fills it
}

func newMigrator(db *sql.DB, config Config) (*migrator, error) {
	if err := config.Validate(); err != nil {
		return nil, err
	}
	scripts, err := loadScripts()
	if err != nil {
		return nil, err
	}
	m := &migrator{db: db, config: config, shards: config.Shards, scripts: scripts}
	m.config.setDefaults()
	return m, nil
}

// step runs change in one transaction under the migration lock. While a table is in use, it rolls back and tries again.
// command is the subcommand of "millrace migrate" that makes such a change.
func (m *migrator) step(ctx context.Context, command string, change func(*sql.Tx, *patience) error) error {
	var logged time.Time
	p := patience{longest: m.config.LockWait}
	remedy := fmt.Sprintf(lockWaitRemedy, command) + ". " + pauseRemedy
	for {
		refusal := postgres.Tx{}.Run(ctx, m.db, func(tx *sql.Tx) error {
			if err := m.lock(ctx, tx); err != nil {
				return err
			}
			return change(tx, &p)
		})
		if state := postgres.State(refusal); state != postgres.LockNotAvailable && state != postgres.Deadlock {
			return refusal
		}
		holders, holding, err := m.holders(ctx, p.awaited)
		if err != nil {
			return fmt.Errorf("%w; looking for the lock's holder: %w", refusal, err)
		}
		if time.Since(logged) > logEvery {
			logged = time.Now()
			m.config.Logger.Info("A table is in use; trying again until it is free", watermill.LogFields{"used_by": holders, "remedy": remedy})
		}
		if backoff.Sleep(ctx, p.failed(holding, time.Now())) != nil {
			return fmt.Errorf("%w while waiting for tables that are used by %s. %s", ctx.Err(), holders, remedy)
		}
	}
}

// holders names the oldest sessions that use the schema, and lists the transactions that hold these tables.
func (m *migrator) holders(ctx context.Context, tables []string) (sessions string, holding []string, err error) {
	err = readOnly.Run(ctx, m.db, func(tx *sql.Tx) error {
		if err := tx.QueryRowContext(ctx, holdersSQL, m.config.Schema).Scan(&sessions); err != nil {
			return err
		}
		holding, err = postgres.Collect(ctx, tx, func(id *string) []any { return []any{id} }, holdingSQL, m.config.Schema, pq.Array(tables))
		return err
	})
	return sessions, holding, err
}

// readOnly is for every read. Outside a transaction, a pooler may send the two halves of a lib/pq statement to different sessions.
var readOnly = postgres.Tx{ReadOnly: true}

// lock waits for other migrating processes, without blocking other work. Then it limits the wait for tables.
func (m *migrator) lock(ctx context.Context, tx *sql.Tx) error {
	if _, err := tx.ExecContext(ctx, limitsSQL); err != nil {
		return err
	}
	if _, err := tx.ExecContext(ctx, "select pg_advisory_xact_lock("+lockKey+")", m.config.Schema); err != nil {
		return err
	}
	_, err := tx.ExecContext(ctx, "select set_config('lock_timeout', $1, true)", postgres.Milliseconds(lockTimeout))
	return err
}

// apply runs a migration and puts back the rows that undo kept.
func (m *migrator) apply(ctx context.Context, tx *sql.Tx, s script, p *patience) error {
	drop, err := m.dropKept(ctx, tx, s)
	if err != nil {
		return err
	}
	note, handOver := m.names().KeepOwner()
	statements := []string{requireValidIndexes(s.up), note, p.lock(s.up), s.up, handOver, fmt.Sprintf(versionComment, s.version)}
	if drop != "" {
		statements = append(statements, s.putBack, drop)
	}
	if version := int(s.version); version > lastWithOwnGrants {
		statements = append(statements, m.extendPrivileges(version-1, version))
	}
	if err := m.execute(ctx, tx, statements...); err != nil {
		return fmt.Errorf("%s: %w", s.name, err)
	}
	return m.execute(ctx, tx, fmt.Sprintf(insertVersion, s.version))
}

// undo keeps people's decisions and undoes a migration.
func (m *migrator) undo(ctx context.Context, tx *sql.Tx, s script, p *patience) error {
	drop, err := m.dropKept(ctx, tx, s)
	if err != nil {
		return err
	}
	note, handOver := m.names().KeepOwner()
	if err := m.execute(ctx, tx, note, p.lock(s.down), drop, s.keep, s.down, handOver, fmt.Sprintf(versionComment, s.version-1)); err != nil {
		return fmt.Errorf("%s: %w", s.name, err)
	}
	return m.execute(ctx, tx, fmt.Sprintf(deleteVersion, s.version))
}

// dropKept returns the statements that drop a migration's kept tables, or "" if it has none. The first migration stands for all,
// because decisions end with their events.
func (m *migrator) dropKept(ctx context.Context, tx *sql.Tx, s script) (string, error) {
	var names []string
	for _, other := range m.scripts {
		if s.version == 1 || s.version == other.version {
			names = append(names, keptName.FindAllString(other.keep, -1)...)
		}
	}
	if len(names) == 0 {
		return "", nil
	}
	names, err := postgres.Collect(ctx, tx, func(name *string) []any { return []any{name} }, keptTablesSQL, m.config.Schema, pq.Array(names))
	if err != nil || len(names) == 0 {
		return "", err
	}
	return "drop table " + m.config.qualified(names...), nil
}

var keptName = regexp.MustCompile(`kept_\d+_\w+`)

// execute runs SQL texts with placeholders and skips the empty ones.
func (m *migrator) execute(ctx context.Context, tx *sql.Tx, texts ...string) error {
	for _, text := range texts {
		if text == "" {
			continue
		}
		if _, err := tx.ExecContext(ctx, m.config.substitute(text)); err != nil {
			return err
		}
	}
	return nil
}
