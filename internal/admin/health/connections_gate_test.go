//go:build gate

package health_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/admin/health"
)

func TestTwoProcessesMustFitTheLimitOnConnections(t *testing.T) {
	t.Parallel()
	p := newPatient(t)
	role := p.role(health.ForRelay)
	check := func(status health.Status, detail string) {
		t.Helper()
		found := p.examine()["postgres.connections"]
		require.Equal(t, status, found.Status, found.Detail)
		require.Regexp(t, detail, found.Detail)
	}
	check(health.OK, "the server allows")
	p.execute("alter role " + role + " connection limit 20")
	check(health.Warning, "the role "+role+" allows 20 .* pool_max_conns=7 ")
	p.config.DatabaseURL += "&pool_max_conns=7"
	check(health.OK, "a pool of 7")
	p.execute(`do $$ begin execute format('alter database %I connection limit 9', current_database()); end $$`)
	check(health.Warning, "the database .* allows 9 .* at least 10")
}
