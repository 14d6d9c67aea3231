//go:build gate

package plans_test

import (
	"cmp"
	"database/sql"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

var (
	project = os.DirFS("../..")

	// lookup matches a condition on the inbox's primary key whose consumer is a parameter.
	lookup      = regexp.MustCompile(`\}\}\.inbox\b(\{\{schema\}\}\.clock|[^{])*?consumer = (\(select )?\$\d+\S* and (i\.)?event_id = `)
	goString    = regexp.MustCompile("`[^`]*`|\"[^\"\n]*\"")
	placeholder = regexp.MustCompile(`\{\{\w+\}\}`)
)

// outgrown returns an inbox whose statistics know neither the consumer "new" nor any event that waits, is dead or was skipped.
func outgrown(t *testing.T) *sql.Conn {
	t.Helper()
	db := testkit.Migrated(t)
	testkit.Exec(t, db, `
		alter table millrace.inbox set (autovacuum_enabled = off);
		insert into millrace.inbox (consumer, event_id, state, topic, payload_hash)
		select 'old', md5(n::text), 'done', 'old', '' from generate_series(1, 50000) n;
		analyze millrace.inbox;
		insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, key_hash, sequence, due_at, skip)
		select 'new', state || n, state, 'new', '', '{}', n::text::bytea, n,
		       case state when 'parked' then now() + interval '1 day' end, case state when 'done' then 'open' end
		  from generate_series(1, 1000) n, unnest('{done,parked,blocked,dead}'::text[]) state`)
	conn, err := db.Conn(t.Context())
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, conn.Close()) })
	return conn
}

func TestEveryLookupOfAnEventUsesItsID(t *testing.T) {
	t.Parallel()
	conn, all := outgrown(t), lookups(t)
	require.Contains(t, all, "internal/inbox/sql/take.sql")
	require.Contains(t, all, "internal/inbox/once.go")
	for file, templates := range all {
		for _, template := range templates {
			t.Run(file, func(t *testing.T) {
				prepare(t, conn, template)
				conditions := testkit.IndexConditions(t, conn, "execute tried("+samples(t, conn)+")", "inbox")
				if strings.Contains(template, "where ctid = ") { // that scan needs no index
					at := slices.Index(conditions, "")
					conditions = slices.Delete(conditions, at, at+1)
				}
				for _, condition := range conditions {
					require.Regexp(t, "event_id|key_hash", condition, `see "Leave the planner one index" in CONTRIBUTING.md`)
				}
			})
		}
	}
}

func TestAClaimReadsOnlyDueEvents(t *testing.T) {
	t.Parallel()
	conn := outgrown(t)
	prepare(t, conn, source(t, "internal/inbox/sql/claim.sql"))
	testkit.NoNodeLooksAtMore(t, conn, "execute tried('new', 'new', 10, 1000, 1000, false, 'epoch', null, '{}')", 20)
}

func TestAWakeReadsFewEventsOfALargeBacklog(t *testing.T) {
	t.Parallel()
	for name, analyse := range map[string]string{"old statistics": "", "new statistics": "analyze millrace.inbox"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			conn := outgrown(t)
			testkit.Exec(t, conn, `
				insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, key_hash, sequence, due_at, fingerprint)
				select 'new', 'failed' || n, 'parked', 'new', '', '{}', n::text::bytea, n, now() + interval '1 hour' + n * interval '1 ms', 'down'
				  from generate_series(1, 5000) n;`+analyse)
			testkit.Exec(t, conn, "select "+strings.ReplaceAll(postgres.Tx{Planning: postgres.ByIndex}.Settings(), "true)", "false)"))
			prepare(t, conn, source(t, "internal/inbox/sql/wake.sql"))
			for _, mode := range []string{"force_custom_plan", "force_generic_plan"} {
				testkit.Exec(t, conn, "set plan_cache_mode = "+mode)
				testkit.NoNodeLooksAtMore(t, conn, "execute tried('new', 'new', 'down', 1000, 7200000, 2)", 10, mode)
				testkit.NoNodeLooksAtMore(t, conn, "execute tried('new', 'new', 'another error', 1000, 7200000, 2)", 1000, mode)
			}
		})
	}
}

func TestTheSearchForStrandedKeysReadsEachRowOnce(t *testing.T) {
	t.Parallel()
	conn := outgrown(t)
	prepare(t, conn, source(t, "internal/inbox/sql/stranded.sql"))
	testkit.NoNodeLooksAtMore(t, conn, "execute tried('new', 'new', 100)", 4000)
}

func TestTheSearchForOrphansReadsEachParkedRowOnce(t *testing.T) {
	t.Parallel()
	conn := outgrown(t)
	testkit.Exec(t, conn, "update millrace.inbox set claimed_by = gen_random_uuid(), claimed_until = due_at where state = 'parked' and sequence <= 100")
	prepare(t, conn, source(t, "internal/inbox/sql/orphans.sql"))
	testkit.NoNodeLooksAtMore(t, conn, "execute tried('new', 'new', '00000000-0000-0000-0000-000000000001', 1000, true, null)", 1500)
}

// lookups returns the project's statements that match lookup, by file.
func lookups(t *testing.T) map[string][]string {
	t.Helper()
	found := map[string][]string{}
	require.NoError(t, fs.WalkDir(project, ".", func(file string, _ fs.DirEntry, err error) error {
		var texts []string
		switch {
		case strings.HasSuffix(file, ".sql"):
			texts = []string{source(t, file)}
		case strings.HasSuffix(file, ".go") && !strings.HasSuffix(file, "_test.go"):
			texts = goString.FindAllString(source(t, file), -1)
		}
		for _, text := range texts {
			if lookup.MatchString(text) {
				found[file] = append(found[file], strings.Trim(text, "`\""))
			}
		}
		return err
	}))
	return found
}

func source(t *testing.T, file string) string {
	t.Helper()
	text, err := fs.ReadFile(project, file)
	require.NoError(t, err)
	return string(text)
}

// prepare names a statement "tried". The conditions that its package would fill in are true.
func prepare(t *testing.T, conn *sql.Conn, template string) {
	t.Helper()
	statement := placeholder.ReplaceAllString(postgres.Statement(template, postgres.DefaultSchema), "true")
	statement = strings.ReplaceAll(statement, "::text::", "::") // so that samples sees the real type
	_, err := conn.ExecContext(t.Context(), "deallocate all; prepare tried as "+statement)
	require.NoError(t, err)
}

// samples returns a value for each parameter of the prepared statement.
func samples(t *testing.T, conn *sql.Conn) string {
	t.Helper()
	var types pq.StringArray
	require.NoError(t, conn.QueryRowContext(t.Context(), "select parameter_types::text[] from pg_prepared_statements").Scan(&types))
	special := map[string]string{"text": "new", "uuid": strings.Repeat("0", 32), "timestamp with time zone": "epoch", "pg_snapshot": "1:1:"}
	values := make([]string, len(types))
	for i, name := range types {
		element, isArray := strings.CutSuffix(name, "[]")
		value := cmp.Or(special[element], "1")
		if isArray {
			value = "{" + value + "," + value + "}"
		}
		values[i] = pq.QuoteLiteral(value)
	}
	return strings.Join(values, ", ")
}
