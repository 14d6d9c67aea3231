package migrations_test

import (
	"database/sql"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/database/privilege"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

const insufficientPrivilege = "42501"

// inUse is a condition on pg_proc. It leaves out the functions that exist only because the grants of 0.14.0 name them.
const inUse = "proname not in ('outbox_valid', 'refuse_older_cleaner', 'refuse_older_run')"

// object is a table, view or sequence as the catalog has it.
type object struct {
	name, kind string // r, v or S
	columns    []column
	key        []column // of its primary key
}

type column struct{ name, kind, generated string }

// attempt is a statement and whether the role may run it.
type attempt struct {
	statement string
	allowed   bool
	states    []string // what may be said as well, of what can not be done by anybody
}

// Together they can do no more than each.
func TestNoRoleChangesAnEventOrTheAudit(t *testing.T) {
	t.Parallel()
	testkit.AsInReadme(t)
	db, dsn := testkit.MigratedDatabase(t)
	role := login(t, db, testkit.As(t, dsn, privilege.Purposes[migrations.Purpose]()...))
	for _, statement := range []string{
		"update millrace.outbox set payload = ''", "update millrace.outbox set xid = '1'", "update millrace.outbox set topic = 'x'",
		"update millrace.outbox set event_id = 'x'", "insert into millrace.outbox (event_id, topic, xid) values ('x', 'x', '1')",
		"truncate millrace.outbox", "update millrace.audit set reason = ''", "truncate millrace.audit",
		"insert into millrace.audit (actor, action, subject, reason, at) values ('a', 'b', 'c', 'd', '2020-01-01')",
		"update millrace.outbox_receipt_batch set sent_at = '2020-01-01'", "alter table millrace.outbox disable trigger all",
	} {
		_, err := role.Exec(statement)
		require.Equal(t, insufficientPrivilege, sqlState(err), statement)
	}
	testkit.Exec(t, db, "insert into millrace.outbox (event_id, topic) values ('a', 'orders')")
	_, err := role.Exec("update millrace.outbox set shard = 1") // what it may is only to lock rows
	require.Equal(t, "428C9", sqlState(err))
	for _, purpose := range privilege.Purposes[migrations.Purpose]() {
		_, err := login(t, db, testkit.As(t, dsn, purpose)).Exec("delete from millrace.audit where false")
		if purpose == migrations.Retention { // of what has its age
			require.NoError(t, err)
		} else {
			require.Equal(t, insufficientPrivilege, sqlState(err), purpose)
		}
	}
}

// The schema's functions run with the writer's or relay's role. They must not call objects that another user created in that role's search_path.
func TestNobodysOperatorsRunInTheSchemasFunctions(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	for _, taken := range []string{
		"num_nulls(text, text, bigint) returns integer", "concat(text, oid) returns text", "concat(text, name) returns text",
		"evil1(text, oid) returns text", "evil2(text, name) returns text", "evil3(name, name) returns text", "evil4(bigint, text) returns text",
		"evil5(numeric, integer) returns numeric", "evil6(bigint, integer) returns bigint", "evil7(double precision, numeric) returns boolean",
		"evil8(text, numeric) returns text",
	} {
		testkit.Exec(t, db, "create function public."+taken+" language plpgsql as $$ begin raise 'it runs: "+taken+"'; end $$")
	}
	for _, operator := range []string{
		"|| (function = public.evil1, leftarg = text, rightarg = oid)", "|| (function = public.evil2, leftarg = text, rightarg = name)",
		"|| (function = public.evil3, leftarg = name, rightarg = name)", "|| (function = public.evil4, leftarg = bigint, rightarg = text)",
		"* (function = public.evil5, leftarg = numeric, rightarg = integer)", "% (function = public.evil6, leftarg = bigint, rightarg = integer)",
		"< (function = public.evil7, leftarg = double precision, rightarg = numeric)", "|| (function = public.evil8, leftarg = text, rightarg = numeric)",
	} {
		testkit.Exec(t, db, "create operator public."+operator)
	}
	testkit.Exec(t, db, "insert into millrace.outbox (event_id, topic) values ('e', 'orders')")
	require.NotEmpty(t, testkit.Scan[string](t, db, "select millrace.anchor()"))
}

// When the tables change, the privileges must be updated too.
func TestGrantsKnowEveryTableSequenceAndFunction(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	granted, err := migrations.Grants(migrations.Config{}, migrations.Roles{migrations.Writer: {testkit.Role(t, dsn)}})
	require.NoError(t, err)
	revoked := strings.NewReplacer(`"`, "", ";", "", ",", "").Replace(granted[:strings.Index(granted, "\n\n")])
	for _, o := range catalog(t, db) {
		require.Contains(t, strings.Fields(revoked), "millrace."+o.name)
	}
	for _, name := range testkit.Column[string](t, db, "select proname::text from pg_proc where pronamespace = 'millrace'::regnamespace and "+inUse) {
		require.Contains(t, granted, "."+name+"(", "decide who may call an added function: list it as common or private in internal/database/privilege/privilege.go")
	}
}

// A dump without privileges gives every function to PUBLIC, and a hardened database gives it none.
func TestTheGrantsDoNotDependOnTheDefaultsForFunctions(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	callable := func(role string) []string {
		return testkit.Column[string](t, db, `select proname::text from pg_proc
			where pronamespace = 'millrace'::regnamespace and has_function_privilege($1, oid, 'execute') and `+inUse+" order by 1", role)
	}
	for _, name := range []string{"adopt_read", "adopt_write", "adopt_redirect"} {
		testkit.Exec(t, db, "create function millrace."+name+"() returns int return 1; revoke all on function millrace."+name+" from public")
	}
	common := callable("public")
	roles, want := migrations.Roles{}, map[string][]string{}
	for _, purpose := range append(privilege.Purposes[migrations.Purpose](), migrations.Erasure, migrations.Peer) {
		roles[purpose] = []string{testkit.Role(t, dsn)}
	}
	grants, err := migrations.Grants(migrations.Config{}, roles)
	require.NoError(t, err)
	testkit.Exec(t, db, grants)
	for _, names := range roles {
		want[names[0]] = callable(names[0])
	}
	require.Equal(t, common, want[roles[migrations.Peer][0]], "the migrations and internal/database/privilege/privilege.go agree on what every role may call")

	for _, defaults := range []string{"grant execute on all functions in schema millrace to public", "revoke all on all functions in schema millrace from public"} {
		testkit.Exec(t, db, defaults)
		testkit.Exec(t, db, grants)
		for role, functions := range want {
			require.Equal(t, functions, callable(role), defaults)
		}
	}
}

// Excess privileges from earlier grants are revoked, however they were granted.
func TestWhatARoleHadTooMuchItLoses(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	name := testkit.Role(t, dsn)
	for _, statement := range []string{
		"grant all on all tables in schema millrace to %s", "grant all on all sequences in schema millrace to %s",
		"grant update (payload) on millrace.outbox to %s", "grant create on schema millrace to %s", "grant select on millrace.outbox to public",
	} {
		if strings.Contains(statement, "%s") {
			statement = fmt.Sprintf(statement, name)
		}
		testkit.Exec(t, db, statement)
	}
	roles := migrations.Roles{migrations.Writer: {name}}
	for range 2 { // the second time changes nothing
		tx, err := db.Begin()
		require.NoError(t, err)
		require.NoError(t, migrations.ApplyGrants(t.Context(), tx, migrations.Config{}, roles))
		require.NoError(t, tx.Commit())
	}
	role := login(t, db, testkit.Login(t, dsn, name, testkit.RolePassword))
	for _, a := range attempts(t, catalog(t, db), privilege.Of(migrations.Writer)) {
		_, err := role.Exec(a.statement)
		require.True(t, a.allowed || sqlState(err) == insufficientPrivilege || slices.Contains(a.states, sqlState(err)), "%s: %v", a.statement, err)
	}
}

func TestGrantsForRolesThatGrantsDoNotBindAreRefused(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	owner, member := testkit.Role(t, dsn), testkit.Role(t, dsn)
	testkit.Exec(t, db, fmt.Sprintf("alter table millrace.outbox owner to %s; grant %[1]s to %s", owner, member))
	superuser := testkit.Scan[string](t, db, "select current_user")
	for _, name := range []string{owner, member, superuser} {
		tx, err := db.Begin()
		require.NoError(t, err)
		err = migrations.ApplyGrants(t.Context(), tx, migrations.Config{}, migrations.Roles{migrations.Relay: {name}})
		require.ErrorIs(t, err, privilege.ErrUnboundRole)
		require.ErrorContains(t, err, name)
		require.NoError(t, tx.Rollback())
	}
	tx, err := db.Begin()
	require.NoError(t, err)
	defer func() { require.NoError(t, tx.Rollback()) }()
	err = migrations.ApplyGrants(t.Context(), tx, migrations.Config{}, migrations.Roles{migrations.Relay: {`a"b`}, migrations.Writer: {"c"}})
	require.ErrorIs(t, err, privilege.ErrNoRole)
	require.ErrorContains(t, err, `create role "a""b" login`)
	require.ErrorContains(t, err, `create role "c" login`)
}

// login connects as a role that has a schema of its own, so that it can make tables that refer to others.
func login(t *testing.T, db *sql.DB, dsn string) *sql.DB {
	t.Helper()
	role := testkit.Open(t, testkit.Driver(t), dsn)
	testkit.Exec(t, db, "create schema authorization "+testkit.Scan[string](t, role, "select current_user"))
	role.SetMaxOpenConns(1)
	testkit.Exec(t, role, "set lock_timeout = '10s'")
	return role
}

func attempts(t *testing.T, objects []object, privileges []privilege.Privilege) (list []attempt) {
	t.Helper()
	may := func(o object, needed string, c column) bool {
		return slices.ContainsFunc(privileges, func(r privilege.Privilege) bool {
			return r.Object == o.name && r.Privilege == needed && (len(r.Columns) == 0 || slices.Contains(r.Columns, c.name))
		})
	}
	try := func(o object, needed string, c column, statement string, states ...string) {
		if o.kind == "v" && needed != "SELECT" {
			states = []string{"55000", "42809", "42830"} // nobody can
		}
		list = append(list, attempt{statement, may(o, needed, c), states})
	}
	none := column{}
	for _, o := range objects {
		name := "millrace." + o.name
		if o.kind == "S" {
			try(o, "SELECT", none, "select last_value from "+name)
			try(o, "USAGE", none, "select nextval('"+name+"')")
			try(o, "UPDATE", none, "select setval('"+name+"', 1000)")
			continue
		}
		for _, c := range o.columns {
			try(o, "SELECT", c, fmt.Sprintf("select %s from %s where false", c.name, name))
			insert, update := fmt.Sprintf("insert into %s (%s) overriding system value select null where false", name, c.name), "null"
			if c.generated != "" {
				update = "default"
			}
			if c.generated == "s" {
				insert = fmt.Sprintf("insert into %s (%s) values (default)", name, c.name)
			}
			try(o, "INSERT", c, insert)
			try(o, "UPDATE", c, fmt.Sprintf("update %s set %s = %s where false", name, c.name, update))
		}
		whole := column{name: "*"}
		try(o, "SELECT", whole, fmt.Sprintf("select * from %s where false", name))
		try(o, "UPDATE", whole, fmt.Sprintf("update %s set %s = default, %s = default where false", name, o.columns[0].name, o.columns[len(o.columns)-1].name))
		list[len(list)-1].allowed = may(o, "UPDATE", o.columns[0]) && may(o, "UPDATE", o.columns[len(o.columns)-1])
		try(o, "DELETE", none, fmt.Sprintf("delete from %s where false", name))
		try(o, "TRUNCATE", none, "truncate "+name+" cascade")
		try(o, "TRIGGER", none, "create trigger evil after insert on "+name+" for each statement execute function millrace.outbox_wake_up()")
		for _, owned := range []string{"drop table " + name, "alter table " + name + " disable trigger all", "create policy evil on " + name} {
			list = append(list, attempt{owned, false, []string{"42809"}}) // not of a view
		}
		if len(o.key) > 0 {
			var columns, names []string
			for _, c := range o.key {
				columns, names = append(columns, c.name+" "+c.kind), append(names, c.name)
			}
			keys := strings.Join(names, ", ")
			try(o, "REFERENCES", none, fmt.Sprintf("create unlogged table refers_to_%s (%s, foreign key (%s) references %s (%[3]s))", o.name, strings.Join(columns, ", "), keys, name))
		}
	}
	for _, statement := range []string{
		"create table millrace.evil (a int)", "create function millrace.evil() returns int language sql as 'select 1'", "drop schema millrace cascade",
		"create or replace function millrace.clock() returns timestamptz language sql as 'select now()'", "drop function millrace.anchor()",
		"set session_replication_role = replica",
	} {
		list = append(list, attempt{statement: statement})
	}
	return list
}

func catalog(t *testing.T, db *sql.DB) (objects []object) {
	t.Helper()
	rows, err := db.Query(`
		select c.relname, c.relkind::text, a.attname, format_type(a.atttypid, a.atttypmod), a.attgenerated::text || a.attidentity::text,
		       coalesce(a.attnum = any (i.indkey), false)
		  from pg_class c
		  join pg_attribute a on a.attrelid = c.oid and a.attnum > 0 and not a.attisdropped
		  left join pg_index i on i.indrelid = c.oid and i.indisprimary
		 where c.relnamespace = 'millrace'::regnamespace and c.relkind in ('r', 'v', 'S')
		 order by c.relname, a.attnum`)
	require.NoError(t, err)
	defer rows.Close()
	for rows.Next() {
		var name, kind string
		var c column
		var key bool
		require.NoError(t, rows.Scan(&name, &kind, &c.name, &c.kind, &c.generated, &key))
		if n := len(objects); n == 0 || objects[n-1].name != name {
			objects = append(objects, object{name: name, kind: kind})
		}
		o := &objects[len(objects)-1]
		o.columns = append(o.columns, c)
		if key {
			o.key = append(o.key, c)
		}
	}
	require.NoError(t, rows.Err())
	require.NotEmpty(t, objects)
	return objects
}

func sqlState(err error) string {
	return postgres.State(err)
}
