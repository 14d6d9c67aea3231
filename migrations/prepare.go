package migrations

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	//go:embed sql/prepare.sql
	prepareSQL string
	//go:embed sql/version_table.sql
	versionTableSQL string
	//go:embed sql/restore_version.sql
	restoreVersionSQL string
	//go:embed sql/restore_rows.sql
	restoreRowsSQL string
)

const appliedSQL = `select coalesce(max(version_id), -1), count(distinct version_id) filter (where version_id > 0) from {{schema}}.schema_version`

// found describes the state of a database before a step.
type found struct {
	serverVersion            int
	schema, versions, outbox bool
	shards                   int // 0 = unknown
}

// inspect fails if the version table belongs to another tool.
func (m *migrator) inspect(ctx context.Context, tx *sql.Tx) (found, error) {
	var f found
	err := tx.QueryRowContext(ctx, prepareSQL, m.config.Schema).Scan(&f.serverVersion, &f.schema, &f.versions, &f.outbox, &f.shards)
	if err == nil && f.versions && !f.outbox {
		err = m.execute(ctx, tx, ownVersionTableSQL)
	}
	return f, err
}

// prepare checks the server and the number of shards. It creates the schema and the version table if they are missing.
func (m *migrator) prepare(ctx context.Context, tx *sql.Tx, f found) error {
	if f.serverVersion < minServerVersion {
		return fmt.Errorf("%w, this is %d.%d", errServerVersion, f.serverVersion/10000, f.serverVersion%10000)
	}
	if m.shards != 0 && f.shards != 0 && m.shards != f.shards {
		return fmt.Errorf("%w: the database has %d, the configuration says %d", ErrShardCount, f.shards, m.shards)
	}
	m.config.Shards = cmp.Or(f.shards, m.config.Shards)
	switch {
	case !f.schema:
		return m.execute(ctx, tx, "create schema {{schema}}", versionTableSQL)
	case !f.versions:
		return m.execute(ctx, tx, versionTableSQL)
	}
	return nil
}

// version returns the newest applied version. If the version table was emptied, it fills the table again.
func (m *migrator) version(ctx context.Context, tx *sql.Tx, f found) (int64, error) {
	var version, applied int64
	err := tx.QueryRowContext(ctx, m.config.substitute(appliedSQL)).Scan(&version, &applied)
	switch {
	case err != nil:
		return 0, err
	case applied < min(version, int64(len(m.scripts))):
		return 0, fmt.Errorf(`%s.schema_version lacks versions below %d: find them with "millrace migrate status" and restore their rows`, m.config.Schema, version)
	case version >= 0:
		return version, nil
	}
	if err := tx.QueryRowContext(ctx, m.config.substitute(restoreVersionSQL)).Scan(&version); err != nil {
		return 0, err
	}
	if version == 0 && f.outbox {
		return 0, fmt.Errorf("%s.schema_version is empty, so the version of the tables is unknown: restore its rows from a backup", m.config.Schema)
	}
	m.config.Logger.Info("Putting back deleted rows", watermill.LogFields{"tables": "schema_version"})
	for v := range version + 1 {
		if err := m.execute(ctx, tx, fmt.Sprintf(insertVersion, v)); err != nil {
			return 0, err
		}
	}
	return version, nil
}

// restoreRows puts back the rows that migrations inserted, if any are missing.
func (m *migrator) restoreRows(ctx context.Context, tx *sql.Tx, f found) error {
	err := postgres.CheckRows(ctx, tx, m.config.Schema)
	emptied, ok := errors.AsType[*postgres.EmptiedError](err)
	if !ok {
		return err
	}
	if f.shards == 0 {
		return fmt.Errorf(`rows are missing in %s, and outbox_shard lacks the constraint with the number of shards: compare with "millrace migrate sql"`, emptied.Tables)
	}
	m.config.Logger.Info("Putting back deleted rows", watermill.LogFields{"tables": emptied.Tables})
	return m.execute(ctx, tx, restoreRowsSQL)
}

// warnOfEncoding logs an encoding that cannot hold every event.
func (m *migrator) warnOfEncoding(ctx context.Context) error {
	var encoding string
	if err := postgres.QueryRow(ctx, m.db, "select getdatabaseencoding()").Scan(&encoding); err != nil {
		return err
	}
	if err := postgres.CheckEncoding(encoding); err != nil {
		m.config.Logger.Error("The database cannot store every event", err, nil)
	}
	return nil
}
