//go:build gate

package migrations_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestUpgradeFromEachVersionKeepsEveryRow(t *testing.T) {
	t.Parallel()
	const firstPassingOn = 46 // before that migration, a role can still have the rights of lastGranted
	for version := released; version <= newest; version++ {
		t.Run(fmt.Sprint(version), func(t *testing.T) {
			t.Parallel()
			db, dsn := databaseAt(t, version)
			fill(t, db)
			var roles migrations.Roles
			if version >= lastGranted && version < firstPassingOn {
				roles = grantAsBefore(t, db, dsn)
			}
			// The queries name the columns of this version, so that added columns do not count as a change.
			queries := strings.Split(testkit.Scan[string](t, db, `select string_agg(q, ';') from (
				select format('select %s from %s', string_agg(quote_ident(attname), ', '), c.oid::regclass) as q
				  from pg_class c join pg_attribute on attrelid = c.oid and attnum > 0 and not attisdropped
				 where relnamespace = 'millrace'::regnamespace and relkind = 'r' and relname <> 'schema_version' group by c.oid) tables`), ";")
			const files = "select concat_ws(' ', pg_relation_filenode('millrace.outbox'), pg_relation_filenode('millrace.inbox'), pg_relation_filenode('millrace.audit'))"
			before, stored := contents(t, db, queries), testkit.Scan[string](t, db, files)

			require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{}))
			require.Equal(t, newest, testkit.Scan[int](t, db, "select max(version_id) from millrace.schema_version"))
			require.Equal(t, before, contents(t, db, queries))
			require.Equal(t, stored, testkit.Scan[string](t, db, files), "no big table is rewritten")
			if roles != nil {
				requireGranted(t, db, roles)
			}

			downTo(t, db, version)
			require.Equal(t, before, contents(t, db, queries))
		})
	}
}

func TestDecisionsSurviveDownAndUp(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	fill(t, db)
	queries := []string{
		"table millrace.ledger_explanation", "table millrace.retention_consumer", "table millrace.outbox_pause", "table millrace.outbox_cleaned",
		"table millrace.retention_archive",
		"table millrace.erased_event", "table millrace.ledger_control", "table millrace.external_effect", "select topic, partitions, confirmed_at from millrace.outbox_topic",
		"select topic, event_type, key, due_at, event_id, payload, metadata from millrace.outbox_timer",
		"select event_id, owner from millrace.outbox_parked where state = 'discarded'",
		"table millrace.inbox_subscription", "table millrace.retention_topic",
		"select event_id, state, owner, corrected_by from millrace.inbox where event_id in ('dead', 'superseded', 'discarded')",
	}
	before := contents(t, db, queries)
	const kept = "select count(*) from pg_tables where tablename like 'kept%'"
	downTo(t, db, 2)
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{}))
	require.Equal(t, before, contents(t, db, queries))
	require.Zero(t, testkit.Scan[int](t, db, kept))

	downTo(t, db, 0)
	require.Zero(t, testkit.Scan[int](t, db, kept), "decisions end with their events")
}
