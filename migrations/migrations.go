package migrations

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// defaultShards is the number of shards a new outbox gets unless Config says otherwise.
const defaultShards = 1

// Config says where the tables go. The zero value is ready to use.
type Config struct {
	// Schema holds all tables and is created if it is missing. The default is "millrace". Use lower-case letters, digits and
	// underscores, at most 63 bytes, so PostgreSQL keeps the name as it is. Keep your own tables in another schema.
	Schema string

	// Shards is the number of outbox shards, 1 to 1024. The default is 1. Relays divide the shards among
	// themselves, so the number limits how many relays can work at once. Each shard adds a little work to every poll. The first
	// migration fixes the number. After that, pass the same number or 0.
	//
	// With one shard, each partition gets its events in the order of their Publish calls. Several shards keep only the
	// order of each key. See docs/guides/versions-and-order.md for the exceptions.
	Shards int

	// LockWait is the longest wait for a table that is in use, from 200 ms to an hour. The default is 200 ms. A table that
	// overlapping transactions use is free only after a wait that is longer than one of them. While a migration waits, all other
	// statements on that table wait too, so requests with a shorter deadline can fail. The consumers' tables get at least 5 s.
	LockWait time.Duration

	// Logger gets a message when a migration waits for a table, when Up puts rows back, when an index is invalid, when a
	// migration leaves the objects with several owners, and when the database's encoding is not UTF8. It may be nil.
	Logger watermill.LoggerAdapter
}

// Validate returns an error that names every invalid field.
func (c Config) Validate() error {
	c.setDefaults()
	errs := []error{postgres.ValidateSchema(c.Schema)}
	if c.Shards < 1 || c.Shards > postgres.MaxShards {
		errs = append(errs, fmt.Errorf("Shards %d is not between 1 and %d", c.Shards, postgres.MaxShards))
	}
	if c.LockWait < lockTimeout || c.LockWait > maxLockWait {
		errs = append(errs, fmt.Errorf("LockWait %s is not between 200ms and 1h", c.LockWait))
	}
	return errors.Join(errs...)
}

func (c *Config) setDefaults() {
	c.Schema = cmp.Or(c.Schema, postgres.DefaultSchema)
	c.Shards = cmp.Or(c.Shards, defaultShards)
	c.LockWait = cmp.Or(c.LockWait, lockTimeout)
	if c.Logger == nil {
		c.Logger = watermill.NopLogger{}
	}
}

// quotedSchema quotes the schema, so that reserved words work as names.
func (c Config) quotedSchema() string { return postgres.Quote(c.Schema) }

// substitute fills the placeholders of an SQL file.
func (c Config) substitute(sql string) string {
	return strings.ReplaceAll(postgres.Statement(sql, c.Schema), "{{shards}}", strconv.Itoa(c.Shards))
}

// minServerVersion is PostgreSQL 14, in the form of server_version_num.
const minServerVersion = 140000

var (
	// ErrShardCount is wrapped in the error of Up if Config.Shards differs from the number of shards in the database.
	ErrShardCount = errors.New("shard count differs")

	// errServerVersion is wrapped in the error of Up if the server is older than PostgreSQL 14.
	errServerVersion = errors.New("PostgreSQL 14 or newer is required")
)

// Up creates the schema and all tables in one transaction, unless the server's lock table lacks the room for that. On existing tables,
// it applies each pending migration in its own transaction. If tables were emptied, it puts back the rows that Millrace needs. Any
// number of processes may call Up at once: one works, and the others wait.
//
// A migration waits 200 ms for a table that is in use, so that it does not block your writers. It then rolls back and tries again,
// as long as ctx allows. The wait doubles up to Config.LockWait. It takes the consumers' tables before all others, and that wait
// grows to at least 5 s, so that running handlers can end.
//
// If a superuser or a member of the tables' owner calls Up, the added objects belong to that owner, and get its default privileges.
// Each role, and PUBLIC, gets the privileges that its purposes need on them. Even if no migration is pending, Up gives PUBLIC and the
// owner the privileges that they lack on added objects, if the connected role owns those objects.
//
// Up fails before it creates anything if the schema has other objects with the names that it needs. It also fails if you have built
// the index of a pending migration yourself, and that index is invalid. It can return ErrShardCount. It needs PostgreSQL 14 or newer.
func Up(ctx context.Context, db *sql.DB, config Config) error {
	if err := up(ctx, db, config); err != nil {
		return fmt.Errorf("migrations: up: %w", err)
	}
	return nil
}

func up(ctx context.Context, db *sql.DB, config Config) error {
	m, err := newMigrator(db, config)
	if err != nil {
		return err
	}
	migrated := false
	for done := false; !done; {
		var pending bool
		err := m.step(ctx, "up", func(tx *sql.Tx, p *patience) error {
			f, err := m.inspect(ctx, tx)
			if err != nil {
				return err
			}
			if err := m.prepare(ctx, tx, f); err != nil {
				return err
			}
			version, err := m.version(ctx, tx, f)
			if err != nil {
				return err
			}
			pending = version < int64(len(m.scripts))
			if done = !pending; done {
				return m.repair(ctx, tx, f, int(version))
			}
			if !migrated {
				if err := m.execute(ctx, tx, m.requireFreeNames(int(version))); err != nil {
					return err
				}
			}
			if version == 0 {
				if done, err = m.create(ctx, tx); done || err != nil {
					return err
				}
			}
			return m.apply(ctx, tx, m.scripts[version], p)
		})
		if err != nil {
			return err
		}
		migrated = migrated || pending
	}
	err = errors.Join(m.warnOfEncoding(ctx), m.warnOfIndexes(ctx))
	if migrated {
		err = errors.Join(err, m.warnOfOwners(ctx))
	}
	return err
}

// repair puts back the rows and privileges that tables without a pending migration lack.
func (m *migrator) repair(ctx context.Context, tx *sql.Tx, f found, version int) error {
	if err := m.restoreRows(ctx, tx, f); err != nil || version > len(m.scripts) { // a newer release may have narrowed a privilege
		return err
	}
	var mayRun bool // a role without the language cannot migrate either, but may call Up at each start
	if err := tx.QueryRowContext(ctx, "select has_language_privilege('plpgsql', 'usage')").Scan(&mayRun); err != nil || !mayRun {
		return err
	}
	return m.execute(ctx, tx, m.extendPrivileges(version, version))
}

// Down undoes the newest applied migration and does nothing when none is applied. It drops the tables of that migration
// WITH ALL EVENTS IN THEM, sent or not. The schema and its version table stay. It waits for tables as Up does.
//
// Down keeps operators' decisions in tables named kept_*, and Up puts them back: explanations, pauses, discarded and erased events, closed
// dead letters, forgotten consumers, archives and confirmed partitions. Undoing the first migration drops these tables too.
func Down(ctx context.Context, db *sql.DB, config Config) error {
	if err := down(ctx, db, config); err != nil {
		return fmt.Errorf("migrations: down: %w", err)
	}
	return nil
}

func down(ctx context.Context, db *sql.DB, config Config) error {
	m, err := newMigrator(db, config)
	if err != nil {
		return err
	}
	return m.step(ctx, "down", func(tx *sql.Tx, p *patience) error {
		f, err := m.inspect(ctx, tx)
		if err != nil || !f.versions {
			return err
		}
		version, err := m.version(ctx, tx, f)
		if err != nil || version == 0 {
			return err
		}
		if version > int64(len(m.scripts)) {
			return fmt.Errorf("version %d is newer than this program's %d: use the program that applied it", version, len(m.scripts))
		}
		return m.undo(ctx, tx, m.scripts[version-1], p)
	})
}

// Migration is one step of the schema and whether a database has it.
type Migration struct {
	Version   int64
	Name      string // the file it comes from
	Applied   bool   // false = pending
	AppliedAt time.Time
}

// Status lists all migrations in the order they are applied. It does not wait for the migration lock and changes nothing, even in
// an empty database.
func Status(ctx context.Context, db *sql.DB, config Config) ([]Migration, error) {
	migrations, err := status(ctx, db, config)
	if err != nil {
		return nil, fmt.Errorf("migrations: status: %w", err)
	}
	return migrations, nil
}

func status(ctx context.Context, db *sql.DB, config Config) ([]Migration, error) {
	m, err := newMigrator(db, config)
	if err != nil {
		return nil, err
	}
	migrations := make([]Migration, len(m.scripts))
	for i, s := range m.scripts {
		migrations[i] = Migration{Version: s.version, Name: s.name}
	}
	return migrations, readOnly.Run(ctx, m.db, func(tx *sql.Tx) error {
		if f, err := m.inspect(ctx, tx); err != nil || !f.versions {
			return err
		}
		return postgres.Each(ctx, tx, m.config.substitute(statusSQL), []any{len(migrations)}, func(scan postgres.Scan) error {
			var row Migration
			if err := scan(&row.Version, &row.Applied, &row.AppliedAt); err != nil {
				return err
			}
			row.Name = migrations[row.Version-1].Name
			migrations[row.Version-1] = row
			return nil
		})
	})
}
