//go:build gate

package health_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/admin/health"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestAStandbyThatConfirmsNothingIsNamed(t *testing.T) {
	t.Parallel()
	pair := testkit.StartPair(t)
	require.NoError(t, migrations.Up(t.Context(), pair.DB, migrations.Config{}))
	testkit.Exec(t, pair.DB, "revoke select on pg_stat_replication from public")
	p := newPatientOn(t, pair.DB, testkit.As(t, pair.DSN, migrations.Relay))
	p.reopen(nil)
	require.Equal(t, health.OK, p.examine()["postgres.failover"].Status)

	defer pair.CutOff()()
	check := p.examine()["postgres.failover"]
	require.Equal(t, health.Failed, check.Status)
	require.Contains(t, check.Detail, "the synchronous standby (spare)")
}

func TestLiveRelaysOfDifferentClustersFail(t *testing.T) {
	t.Parallel()
	p := newPatient(t)
	const relay = `insert into millrace.outbox_relay (relay_id, name, lease_ms, lease_until, cluster_id)
		values (gen_random_uuid(), $1, 3600000, now() + $2::interval, $3)`
	p.execute(relay, "a", "1 hour", "own")
	p.execute(relay, "b", "1 hour", "own")
	p.execute(relay, "older", "1 hour", nil)
	p.execute(relay, "dead", "-1 hour", "former")
	require.Equal(t, health.OK, p.examine()["outbox.relays"].Status)

	p.execute(relay, "laptop", "1 hour", "local")
	check := p.examine()["outbox.relays"]
	require.Equal(t, health.Failed, check.Status)
	require.Contains(t, check.Detail, "local (relay laptop), own (relay a)")
}

func TestARoleThatCannotTestTheStandbyRaisesNoAlarm(t *testing.T) {
	t.Parallel()
	pair := testkit.StartPair(t)
	require.NoError(t, migrations.Up(t.Context(), pair.DB, migrations.Config{}))
	for _, function := range testkit.Column[string](t, pair.DB, "select oid::regprocedure::text from pg_proc where proname = 'pg_logical_emit_message'") {
		testkit.Exec(t, pair.DB, "revoke execute on function "+function+" from public")
	}
	p := newPatientOn(t, pair.DB, testkit.As(t, pair.DSN, migrations.Consumer))
	p.reopen(nil)

	check := p.examine()["postgres.failover"]

	require.Equal(t, health.Skipped, check.Status, check.Detail)
	require.Contains(t, check.Detail, "pg_logical_emit_message")
}
