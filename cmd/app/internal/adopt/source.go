package adopt

import (
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/backoff"
)

var (
	//go:embed sql/tables.sql
	tablesSQL string
	//go:embed sql/holders.sql
	holdersSQL string
	//go:embed sql/may_read.sql
	mayReadSQL string
)

// adoptedSQL also finds a disabled trigger.
const adoptedSQL = `select exists (select from pg_trigger where tgrelid = $1::text::regclass and tgname = 'millrace_adopt')`

// Kinds of tables, as tables.sql names them.
const (
	kindOffset = "offset" // DefaultPostgreSQLSchema of v2, v3 and v4
	kindQueue  = "queue"  // PostgreSQLQueueSchema of v4
	kindGroups = "groups" // DefaultPostgreSQLOffsetsAdapter
)

const (
	tablePrefix   = "watermill_" // the topic follows it in a table's default name
	maxNameLength = 63           // PostgreSQL truncates longer names
)

// lockPause lets the writers catch up between two attempts to lock their table.
const lockPause = time.Second

// rules say how to read a table. They are the argument of its trigger.
type rules struct {
	Offsets        string   `json:"offsets_table,omitempty"`
	PlainTopic     string   `json:"plain_topic,omitempty"`
	Keys           []string `json:"keys,omitempty"`
	AllowKeyChange bool     `json:"allow_key_change,omitempty"`
}

func (r rules) String() string {
	text, _ := json.Marshal(r) // strings can be encoded
	return string(text)
}

func (r rules) topics() []string {
	if r.PlainTopic == "" {
		return nil
	}
	return []string{r.PlainTopic}
}

// source is a table of watermill-sql.
type source struct {
	quoted, schema, name string
	visible              bool
	kind, payloadType    string
	uuidLength           int
	argument             string // of the trigger; "" = not adopted
	fires                bool
	home                 string // the schema whose outbox the trigger writes to
	rules                rules
}

func (s source) adopted() bool { return s.argument != "" }

// triggerRules returns the rules of the table's import, or none if it is not adopted.
func (s source) triggerRules() (r rules, err error) {
	if !s.adopted() {
		return r, nil
	}
	if err := json.Unmarshal([]byte(s.argument), &r); err != nil {
		return r, fmt.Errorf("trigger millrace_adopt of table %s: %w", s.quoted, err)
	}
	return r, nil
}

// defaultOffsets returns the name that Watermill gives the offsets table, with its schema.
func (s source) defaultOffsets() string {
	name := tablePrefix + "offsets_" + strings.TrimPrefix(s.name, tablePrefix)
	return s.schema + "." + name[:min(len(name), maxNameLength)]
}

// catalog lists the tables of watermill-sql in a database.
type catalog struct{ messages, offsets []source }

func readCatalog(ctx context.Context, on postgres.Querier) (c catalog, err error) {
	all, err := postgres.Collect(ctx, on, func(s *source) []any {
		return []any{&s.quoted, &s.schema, &s.name, &s.visible, &s.kind, &s.payloadType, &s.argument, &s.fires, &s.home, &s.uuidLength}
	}, tablesSQL)
	for _, s := range all {
		if s.kind == kindGroups {
			c.offsets = append(c.offsets, s)
		} else {
			c.messages = append(c.messages, s)
		}
	}
	return c, err
}

// namedTable returns the catalog and the table that --table names.
func (j *job) namedTable(ctx context.Context) (c catalog, s source, err error) {
	if c, err = readCatalog(ctx, j.db); err == nil {
		s, err = find(c.messages, j.table)
	}
	return c, s, err
}

// find accepts a name with or without schema and quotes. Watermill's names contain the topic, so they can have dots and capitals.
func find(tables []source, typed string) (source, error) {
	var names []string
	var elsewhere []source
	typed = strings.TrimSpace(typed)
	bare := strings.ReplaceAll(typed, `"`, "")
	for _, s := range tables {
		named := s.name == typed || s.name == bare
		if s.quoted == typed || s.schema+"."+s.name == bare || named && s.visible {
			return s, nil
		}
		if named {
			elsewhere = append(elsewhere, s)
		}
		names = append(names, s.quoted)
	}
	if len(elsewhere) == 1 {
		return elsewhere[0], nil
	}
	return source{}, fmt.Errorf("%w: %q does not name one of watermill-sql's tables %v", command.ErrNotFound, typed, names)
}

// errNoOffsets lets a plan continue with the other tables.
var errNoOffsets = errors.New("if nobody reads it, as with a poison topic, leave it out; otherwise name its offsets table with --offsets-table")

// complete gives a table its rules: those of its trigger, or else the given ones.
func (j *job) complete(c catalog, s source, given rules) (source, error) {
	s.rules = given
	if s.adopted() {
		var err error
		if s.rules, err = s.triggerRules(); err != nil {
			return s, err
		}
		if s.home != j.config.Schema {
			return s, fmt.Errorf("%w: table %s was imported with --schema %s", command.ErrConflict, s.quoted, s.home)
		}
	}
	if s.kind == kindQueue {
		if s.rules.Offsets != "" {
			return s, command.Usage(fmt.Errorf("%s is a queue table: remove --offsets-table", s.quoted))
		}
		return s, nil
	}
	if s.rules.Offsets == "" {
		s.rules.Offsets = s.defaultOffsets()
	}
	offsets, err := find(c.offsets, s.rules.Offsets)
	if err != nil {
		return s, fmt.Errorf("table %s: %w: %w", s.quoted, errNoOffsets, err)
	}
	s.rules.Offsets = offsets.quoted
	return s, nil
}

// mayRead reports whether this role may read a table and its offsets. A refused read would put an error into the server's log.
func mayRead(ctx context.Context, on postgres.Querier, s source) (readable bool, err error) {
	tables := []string{s.quoted}
	if s.kind == kindOffset && !s.lacksOffsets() {
		tables = append(tables, s.rules.Offsets)
	}
	err = postgres.QueryRow(ctx, on, mayReadSQL, pq.Array(tables)).Scan(&readable)
	return readable, err
}

// on fills in a statement about a table, which the statement calls m.
func (j *job) on(s source, template string) string {
	pending, age, state, next := "not m.acked", `m."offset"`, "acked", "false"
	switch {
	case s.lacksOffsets():
		// Only a search for poison messages continues without the offsets. It counts each plain one as waiting.
		pending = `strpos(m.metadata::text, '"topic_poisoned"') > 0`
	case s.kind == kindOffset:
		slowest := func(column string) string {
			return "coalesce((select " + column + " from " + s.rules.Offsets + " order by last_processed_transaction_id, offset_acked limit 1), '0')"
		}
		pending = `(m.transaction_id, m."offset") > (` + slowest("last_processed_transaction_id") + ", " + slowest("offset_acked") + ")"
		age, state = "m.transaction_id", "transaction_id"
		// A returned row gets the transaction id of the foremost group, which would never read a lower one. With the rollback's
		// own id, the row would sort behind the later rows of a writer whose transaction began earlier.
		next = "coalesce((select last_processed_transaction_id from " + s.rules.Offsets + " order by 1 desc limit 1), '0')"
	}
	payload, body := "m.payload", "body"
	if s.payloadType != "bytea" {
		payload, body = "convert_to(m.payload::text, 'UTF8')", "convert_from(body, 'UTF8')::"+s.payloadType
	}
	message := strings.ReplaceAll(inOneLine(messageSQL), "{{uuid_length}}", strconv.Itoa(s.uuidLength))
	return strings.NewReplacer("{{table}}", s.quoted, "{{offsets}}", s.rules.Offsets, "{{pending}}", pending, "{{age}}", age,
		"{{state}}", state, "{{next}}", next, "{{payload}}", payload, "{{body}}", body, "{{message}}", message).Replace(j.sql(template))
}

// inChange runs the transaction of an import or rollback. These run one at a time, because they share functions.
func (j *job) inChange(ctx context.Context, s source, work func(*sql.Tx) error) error {
	return j.transaction().Run(ctx, j.db, func(tx *sql.Tx) (err error) {
		var adopted bool
		if _, err = tx.ExecContext(ctx, "select pg_advisory_xact_lock(hashtextextended('millrace adopt', 0))"); err == nil {
			err = tx.QueryRowContext(ctx, adoptedSQL, s.quoted).Scan(&adopted)
		}
		if postgres.State(err) == postgres.LockNotAvailable || err == nil && adopted != s.adopted() {
			err = fmt.Errorf("%w: another import or rollback ran at the same time: run the same again", command.ErrConflict)
		}
		if err != nil {
			return err
		}
		return work(tx)
	})
}

// locks returns the statements that keep a table's writers and subscribers out, and the tables that they lock.
func (s source) locks(mode string) (locks string, tables []string) {
	locks, tables = "lock table {{table}} in "+mode+" mode", []string{s.quoted}
	if s.kind == kindOffset {
		// The subscriber of v2 locks no row, so only the strongest lock waits for it.
		// A subscriber that waits for the lock has an older snapshot. The update makes its SELECT FOR UPDATE fail, so it starts again.
		tables = append(tables, s.rules.Offsets)
		locks = "lock table {{offsets}} in access exclusive mode; " + locks + "; update {{offsets}} set offset_acked = offset_acked"
	}
	return locks, tables
}

// lock waits for open writers and for the old forwarder's batch, and then keeps both out. Watermill's subscriber selects,
// publishes and acknowledges in one transaction. So no row is between Kafka and its acknowledgement under this lock.
func (j *job) lock(ctx context.Context, tx *sql.Tx, s source, mode string) error {
	locks, tables := s.locks(mode)
	if _, err := tx.ExecContext(ctx, "set local lock_timeout = '"+postgres.Milliseconds(j.lockTimeout)+"'; savepoint unlocked"); err != nil {
		return err
	}
	for deadline := time.Now().Add(j.wait); ; {
		_, err := tx.ExecContext(ctx, j.on(s, locks))
		if state := postgres.State(err); state != postgres.LockNotAvailable && state != postgres.Deadlock {
			return err
		}
		if _, err := tx.ExecContext(ctx, "rollback to unlocked; select pg_stat_clear_snapshot()"); err != nil {
			return err
		}
		var holders string
		if err := tx.QueryRowContext(ctx, holdersSQL, pq.Array(tables)).Scan(&holders); err != nil {
			return err
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("%w: table %s is in use by %s, so nothing was changed: end that transaction, stop the old forwarder or raise --lock-timeout",
				command.ErrConflict, s.quoted, holders)
		}
		j.app.Progress().Doing("waiting for " + holders)
		if err := backoff.Sleep(ctx, lockPause); err != nil {
			return err
		}
	}
}
