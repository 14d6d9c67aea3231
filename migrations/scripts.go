package migrations

import (
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"strconv"
	"strings"
)

// SQL returns one script with everything that Up does in an empty database, for use with your own migration tool. Run it once, in
// one transaction (psql -1 -v ON_ERROR_STOP=1 -f FILE). It fills the version table, so a later Up applies only newer migrations.
func SQL(config Config) (string, error) {
	m, err := newMigrator(nil, config)
	if err != nil {
		return "", fmt.Errorf("migrations: sql: %w", err)
	}
	text := "-- Run once, in one transaction.\n\n" + ownVersionTableSQL + m.after(0)
	return m.config.substitute(bareLock.ReplaceAllString(text, "do $$$$ begin $0 end $$$$;")), nil
}

// bareLock matches a statement that fails outside a transaction. In a DO block it works either way, so a script that is piped into
// psql without -1 does not stop halfway.
var bareLock = regexp.MustCompile(`(?m)^lock table [^;]+;`)

//go:embed sql/script.sql
var scriptSQL string

// SQLFrom returns the migrations after a version as one file that goose or golang-migrate runs as it is. Version 0 is an empty
// database. It is an error if no migration follows. With psql, run the file like that of SQL.
//
// The script is one transaction. It does nothing if the database has all its migrations. Otherwise it fails unless the database has
// exactly that version. It waits up to 5 s for each table of the consumers, and then up to Config.LockWait for each other table.
// Unlike Up, it does not try again, and keeps each lock until its last migration has ended. It has no part that undoes it. The added
// objects get their owner and privileges as with Up.
func SQLFrom(config Config, version int) (string, error) {
	m, err := newMigrator(nil, config)
	switch {
	case err != nil:
		return "", fmt.Errorf("migrations: sql: %w", err)
	case version < 0:
		return "", fmt.Errorf("migrations: sql: version %d is negative: use 0 for an empty database", version)
	case version >= len(m.scripts):
		return "", fmt.Errorf("migrations: sql: no migration follows version %d: this program's newest is %d", version, len(m.scripts))
	}
	var b strings.Builder
	fmt.Fprintf(&b, "-- +goose Up\n-- +goose StatementBegin\n-- Takes Millrace's tables from version %d to %d, in one transaction.\n\n", version, len(m.scripts))
	b.WriteString(strings.TrimSpace(limitsSQL) + ";\n\n")
	lock := strings.ReplaceAll(lockKey, "$1", "'"+m.config.Schema+"'") // Validate allows no quote in the name
	b.WriteString(strings.NewReplacer("{{from}}", strconv.Itoa(version), "{{to}}", strconv.Itoa(len(m.scripts)), "{{lock}}", lock,
		"{{own version table}}", ownVersionTableSQL, "{{migrations}}", m.after(version)).Replace(scriptSQL))
	b.WriteString("-- +goose StatementEnd\n")
	return m.config.substitute(b.String()), nil
}

// after returns the migrations that follow a version, with the checks and locks that must come first.
func (m *migrator) after(version int) string {
	var b strings.Builder
	writeSteps(&b, m.scripts[version:])
	steps := b.String()
	privileges := m.extendPrivileges(version, len(m.scripts))
	if version == 0 {
		return m.requireFreeNames(0) + createSchemaSQL + "\n" + versionTableSQL + steps + privileges
	}
	note, handOver := m.names().KeepOwner()
	locks := locksOf(steps).take(max(consumersTimeout, m.config.LockWait), m.config.LockWait)
	return m.requireFreeNames(version) + requireValidIndexes(steps) + note + locks + steps + handOver + privileges
}

//go:embed sql/create_schema.sql
var createSchemaSQL string

// upStatements joins the statements that apply the scripts.
func upStatements(scripts []script) string {
	var b strings.Builder
	for _, s := range scripts {
		b.WriteString(s.up + "\n")
	}
	return b.String()
}

// writeSteps writes at least one migration, and the entries in the version table.
func writeSteps(b *strings.Builder, scripts []script) {
	for _, s := range scripts {
		fmt.Fprintf(b, "\n%s%s\n\n", s.header, s.up)
		fmt.Fprintf(b, insertVersion, s.version)
	}
	fmt.Fprintf(b, versionComment, scripts[len(scripts)-1].version)
}

const (
	insertVersion = "insert into {{schema}}.schema_version (version_id, is_applied) values (%d, true);\n"
	deleteVersion = "delete from {{schema}}.schema_version where version_id = %d;\n"
	// versionComment repeats the version in a place that TRUNCATE does not reach.
	versionComment = "comment on table {{schema}}.schema_version is 'version %d';\n"
)

// The numbered files are the migrations. A file of the same name in sql/kept saves people's decisions before that migration is
// undone, in tables named kept_VERSION_*. It puts them back when the migration is applied again.
//
//go:embed sql/[0-9]*.sql sql/kept/*.sql
var embedded embed.FS

// script is one migration, with its placeholders.
type script struct {
	version          int64
	name             string
	header, up, down string
	keep, putBack    string // from sql/kept; may be empty
}

// loadScripts returns all migrations in the order they are applied.
func loadScripts() ([]script, error) {
	names, err := fs.Glob(embedded, "sql/*.sql")
	if err != nil {
		return nil, err
	}
	scripts := make([]script, len(names))
	for i, name := range names {
		s := &scripts[i]
		s.name, s.version = path.Base(name), int64(i+1)
		if !strings.HasPrefix(s.name, fmt.Sprintf("%05d_", s.version)) {
			return nil, fmt.Errorf("%s must have the number %05d", s.name, s.version)
		}
		if s.header, s.up, s.down, err = sections(name); err != nil {
			return nil, err
		}
		if _, s.putBack, s.keep, err = sections("sql/kept/" + s.name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}
	return scripts, nil
}

var withoutMarkers = strings.NewReplacer("-- +goose StatementBegin\n", "", "-- +goose StatementEnd\n", "")

// sections splits a file at goose's annotations.
func sections(name string) (header, up, down string, err error) {
	raw, err := embedded.ReadFile(name)
	header, body, _ := strings.Cut(withoutMarkers.Replace(string(raw)), "-- +goose Up\n")
	up, down, _ = strings.Cut(body, "-- +goose Down\n")
	return header, strings.TrimSpace(up), strings.TrimSpace(down), err
}
