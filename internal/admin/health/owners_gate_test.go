//go:build gate

package health_test

import (
	"database/sql"
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/admin/health"
	"github.com/millrace-go/millrace/internal/database/privilege"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestMixedOwnersAreNamedAndFailOnlyIfTheyBreakSomething(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.Database(t)
	owner := testkit.Role(t, dsn)
	testkit.Exec(t, db, "create schema millrace authorization "+owner)
	require.NoError(t, migrations.Up(t.Context(), testkit.Open(t, "postgres", testkit.Login(t, dsn, owner, testkit.RolePassword)), migrations.Config{}))
	p := newPatientOn(t, db, dsn)
	p.reopen(func(u *url.URL) { u.User = url.UserPassword(owner, testkit.RolePassword) })
	p.execute(`create table millrace.invoice (); create function millrace.broker(int) returns int language sql as 'select 1'`)
	require.Equal(t, health.OK, p.examine()["schema.owners"].Status, "the team's objects may have any owner")

	mend := func(object string, want health.Status, says string) {
		t.Helper()
		p.execute("alter " + object + " owner to current_user")
		check := p.examine()["schema.owners"]
		require.Equal(t, want, check.Status, check.Detail)
		require.Contains(t, check.Detail, says)
		_, statements, _ := strings.Cut(check.Detail, "run: ")
		p.execute(statements)
		require.Equal(t, health.OK, p.examine()["schema.owners"].Status)
	}
	mend("table millrace.outbox_copy", health.Failed, "this role lacks")
	mend("table millrace.ledger_tally", health.Failed, "owns ledger_tally. ") // its sequence follows it
	mend("function millrace.anchor", health.Warning, "owns anchor")

	testkit.As(t, dsn, privilege.Purposes[migrations.Purpose]()...)
	mend("table millrace.outbox_copy", health.Warning, "owns outbox_copy") // the service has a role with grants
	p.role(health.ForRelay)
	mend("function millrace.mark_purged", health.Failed, "note_purged may not use mark_purged")
	mend("table millrace.inbox_call", health.Failed, "external_unknown may not use inbox_call")
}

func TestAnAdministratorWhoIsNoSuperuserCanFollowTheAdviceForAnOwnerWithoutCreate(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.Database(t)
	owner, admin := testkit.Role(t, dsn), testkit.Role(t, dsn)
	as := func(role string) *sql.DB {
		return testkit.Open(t, "postgres", testkit.Login(t, dsn, role, testkit.RolePassword))
	}
	testkit.Exec(t, db, fmt.Sprintf("grant %s to %s; create schema millrace authorization %[2]s; grant all on schema millrace to %[1]s", owner, admin))
	require.NoError(t, migrations.Up(t.Context(), as(owner), migrations.Config{}))
	p := newPatientOn(t, db, dsn)
	p.reopen(func(u *url.URL) { u.User = url.UserPassword(owner, testkit.RolePassword) })
	p.config.For = []string{health.ForRelay}
	before := p.examine()

	// An upgrade by the administrator leaves this state.
	p.execute(fmt.Sprintf("revoke create on schema millrace from %s; alter table millrace.process_presence owner to %s", owner, admin))
	p.becomes(before, map[string]health.Status{"schema.owners": health.Warning, "rights.relay": health.Warning})

	asAdmin := as(admin)
	follow := func(name string) { testkit.Exec(t, asAdmin, advice(t, p.examine()[name])) }
	follow("rights.relay")
	p.becomes(before, map[string]health.Status{"schema.owners": health.Warning})
	follow("schema.owners") // grants CREATE
	follow("schema.owners") // changes the owner
	p.becomes(before, map[string]health.Status{})
}

func TestASuperuserMendsMixedOwnersInOneStepWithoutAGrant(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.Database(t)
	owner := testkit.Role(t, dsn)
	testkit.Exec(t, db, "create schema millrace; grant all on schema millrace to "+owner)
	asOwner := testkit.Open(t, "postgres", testkit.Login(t, dsn, owner, testkit.RolePassword))
	require.NoError(t, migrations.Up(t.Context(), asOwner, migrations.Config{}))
	p := newPatientOn(t, db, dsn)
	p.execute("revoke create on schema millrace from " + owner + "; alter table millrace.inbox_call owner to current_user")

	statements := advice(t, p.examine()["schema.owners"])
	require.NotContains(t, statements, "grant")
	p.execute(statements)
	require.Equal(t, health.OK, p.examine()["schema.owners"].Status)
}
