//go:build gate

package doctor_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/cmd/app/internal/doctor"
)

func TestTwoProcessesMustFitTheLimitOnConnections(t *testing.T) {
	t.Parallel()
	p := newPatient(t)
	role := p.role(doctor.ForRelay)
	check := func(status doctor.Status, detail string) {
		t.Helper()
		found := p.examine()["postgres.connections"]
		require.Equal(t, status, found.Status, found.Detail)
		require.Regexp(t, detail, found.Detail)
	}
	check(doctor.OK, "the server allows")
	p.execute("alter role " + role + " connection limit 20")
	check(doctor.Warning, "the role "+role+" allows 20 .* pool_max_conns=7 ")
	p.config.DatabaseURL += "&pool_max_conns=7"
	check(doctor.OK, "a pool of 7")
	p.execute(`do $$ begin execute format('alter database %I connection limit 9', current_database()); end $$`)
	check(doctor.Warning, "the database .* allows 9 .* at least 10")
}
