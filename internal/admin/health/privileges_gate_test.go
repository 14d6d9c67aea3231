//go:build gate

package health_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/admin/health"
)

func TestWithoutTheAnchorsFunctionsARelayFails(t *testing.T) {
	t.Parallel()
	p := newPatient(t)
	role := p.role(health.ForRelay)
	before := p.examine()
	p.execute("revoke execute on function pg_control_system() from public")
	require.Equal(t, health.OK, p.examine()["rights.anchor"].Status, "the anchor has its owner's privileges")
	require.NotContains(t, before["rights.anchor"].Detail, "all relay privileges", "a writer has this privilege too")
	p.execute("revoke execute on function millrace.anchor() from public, " + role)
	p.becomes(before, map[string]health.Status{"rights.anchor": health.Failed, "rights.relay": health.Failed})
	require.Contains(t, p.examine()["rights.anchor"].Detail, "anchor()")
	p.config.For = []string{health.ForWriter}
	require.Equal(t, health.OK, p.examine()["rights.anchor"].Status, "a writer does not need it")
}

func TestOtherDefaultsForFunctionsAreSeen(t *testing.T) {
	t.Parallel()
	p := newPatient(t)
	role := p.role(health.ForRelay)
	before := p.examine()
	p.execute("grant execute on all functions in schema millrace to public")
	p.becomes(before, map[string]health.Status{"rights.public": health.Warning})
	require.Contains(t, p.examine()["rights.public"].Detail, "read_log")

	p.execute("revoke execute on all functions in schema millrace from public")
	p.becomes(before, map[string]health.Status{})
	p.execute("revoke execute on function millrace.log_end from " + role)
	require.Equal(t, health.Failed, p.examine()["rights.relay"].Status)
	require.Contains(t, p.examine()["rights.relay"].Detail, "log_end")
}

func TestTheOwnerIsWarnedOf(t *testing.T) {
	t.Parallel()
	p := newPatient(t)
	role := p.role(health.ForRelay)
	before := p.examine()
	p.execute("alter table millrace.outbox owner to " + role)
	p.becomes(before, map[string]health.Status{"rights.role": health.Warning, "schema.owners": health.Failed})
}

func TestAConsumerThatCannotPublishRecordsIsWarned(t *testing.T) {
	t.Parallel()
	p := newPatient(t)
	role := p.role(health.ForConsumer)
	p.config.For = []string{health.ForConsumer}
	before := p.examine()
	require.Equal(t, health.Warning, before["rights.records"].Status)
	require.Contains(t, before["rights.records"].Detail, "--writer")
	p.execute("grant select, insert on millrace.outbox to " + role)
	require.Equal(t, health.OK, p.examine()["rights.records"].Status)

	p.role(health.ForRelay)
	p.config.For = []string{health.ForRelay}
	require.Equal(t, health.OK, p.examine()["rights.records"].Status)
}

// advice returns the statements with which a check's text ends.
func advice(t *testing.T, check health.Result) string {
	_, statements, found := strings.Cut(check.Detail, "run: ")
	require.True(t, found, check.Detail)
	return statements
}

func TestMissingPrivilegesOnPresenceAreAWarningWhoseAdviceWorks(t *testing.T) {
	t.Parallel()
	p := newPatient(t)
	for _, purpose := range []string{health.ForRelay, health.ForConsumer} {
		role, name := p.role(purpose), "rights."+purpose
		p.config.For = []string{purpose}
		before := p.examine()
		p.execute("revoke all on millrace.process_presence from " + role)
		p.becomes(before, map[string]health.Status{name: health.Warning})
		p.execute(advice(t, p.examine()[name]))
		p.becomes(before, map[string]health.Status{})

		p.execute("revoke all on millrace.process_presence, millrace.outbox_relay, millrace.inbox from " + role)
		require.Equal(t, health.Failed, p.examine()[name].Status, "other privileges are still required")
	}
}
