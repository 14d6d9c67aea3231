package status_test

import (
	"database/sql"
	"slices"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/status/setup"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestMain(m *testing.M) { testkit.WithExamples(m).Run() }

func fault(t *testing.T, db *sql.DB, uses setup.Uses) error {
	t.Helper()
	check := setup.NewCheck(db, postgres.DefaultSchema, func() setup.Uses { return uses }, watermill.NopLogger{})
	require.NoError(t, check.Ask(t.Context(), db))
	return check.Fault()
}

func TestTheDocumentedPrivilegesAreEnough(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, "revoke all on all functions in schema millrace from public")
	for purpose, uses := range map[migrations.Purpose]setup.Uses{
		migrations.Writer: {}, migrations.Relay: {Relay: true, Log: true}, migrations.Consumer: {Consumer: true, Offsets: true, Log: true},
	} {
		role := testkit.As(t, dsn, purpose)
		for _, driver := range []string{"postgres", "pgx"} {
			require.NoError(t, fault(t, testkit.Open(t, driver, role), uses), purpose)
		}
	}
}

func TestOnlyARightWithoutWhichEventsStopCounts(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	role := testkit.Open(t, "pgx", testkit.As(t, dsn, migrations.Relay, migrations.Consumer))
	name := testkit.Scan[string](t, role, "select current_user")
	relay, consumer := setup.Uses{Relay: true}, setup.Uses{Consumer: true}
	with := func(f setup.Features) setup.Uses { return setup.Uses{Consumer: true, Features: f} }
	for _, c := range []struct {
		privilege, named string
		user, bystander  setup.Uses
	}{
		{"update (claimed_by) on millrace.inbox", `UPDATE on "millrace".inbox (claimed_by):`, consumer, relay},
		{"usage on millrace.inbox_sequence", "inbox_sequence", consumer, relay},
		{"delete on millrace.outbox_lane", "DELETE", relay, consumer},
		{"insert on millrace.inbox_call", "inbox_call", with(setup.Features{RetryClocks: true}), with(setup.Features{Rate: true, Routes: true})},
		{"delete on millrace.external_effect", "external_effect", with(setup.Features{Calls: true}), with(setup.Features{RetryClocks: true})},
		{"update on millrace.inbox_rate", "inbox_rate", with(setup.Features{Rate: true}), with(setup.Features{Calls: true})},
		{"select on millrace.inbox_route", "inbox_route", with(setup.Features{Routes: true}), consumer},
		{"select on millrace.inbox_pause", "inbox_pause", setup.Uses{Relay: true, Consumer: true}, relay},
		{"execute on function millrace.read_log", "read_log", setup.Uses{Consumer: true, Log: true}, consumer},
		{"insert on millrace.inbox_offset", "inbox_offset", setup.Uses{Consumer: true, Offsets: true}, consumer},
		{"usage on schema millrace", "USAGE on millrace", consumer, setup.Uses{}},
	} {
		testkit.Exec(t, db, "revoke "+c.privilege+" from "+name)
		require.ErrorContains(t, fault(t, role, c.user), c.named)
		require.ErrorContains(t, fault(t, role, c.user), "millrace migrate grants --")
		require.NoError(t, fault(t, role, c.bystander), c.privilege)
		testkit.Exec(t, db, "grant "+c.privilege+" to "+name)
	}
	testkit.Exec(t, db, "revoke select on millrace.audit, millrace.ledger_run from "+name) // only the metrics read them
	testkit.Exec(t, db, "revoke execute on function millrace.read_recent from "+name)
	require.NoError(t, fault(t, role, setup.Uses{Relay: true, Consumer: true}))
}

func TestARefusedCheckIsLoggedOnceAndFailsNothing(t *testing.T) {
	t.Parallel()
	for _, catalog := range []string{"", "pg_description", "pg_attribute"} {
		db, dsn := testkit.MigratedDatabase(t)
		role, log := testkit.Open(t, "pgx", testkit.As(t, dsn, migrations.Consumer)), watermill.NewCaptureLogger()
		check := setup.NewCheck(role, postgres.DefaultSchema, func() setup.Uses { return setup.Uses{Consumer: true} }, log)
		if catalog != "" {
			testkit.Exec(t, db, "revoke select on pg_catalog."+catalog+" from public")
		}
		for range 2 {
			require.NoError(t, check.Ask(t.Context(), role))
			require.NoError(t, check.Fault())
		}
		lines := log.Captured()[watermill.ErrorLogLevel]
		if catalog == "" {
			require.Empty(t, lines)
			continue
		}
		require.Len(t, lines, 1)
		require.ErrorContains(t, lines[0].Err, catalog)
	}
}

// If this fails after you have added a migration, list it here, or set oldestVersion to its version.
func TestOnlyADispensableMigrationMayBePending(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	all, err := migrations.Status(t.Context(), db, migrations.Config{})
	require.NoError(t, err)
	dispensable := []string{"topic_partitioner", "no_older_programs"}
	uses := setup.Uses{Relay: true, Consumer: true}
	for pending := len(all) - 1; ; pending-- {
		require.NoError(t, migrations.Down(t.Context(), db, migrations.Config{}))
		_, name, _ := strings.Cut(strings.TrimSuffix(all[pending].Name, ".sql"), "_")
		if !slices.Contains(dispensable, name) {
			break
		}
		if name == "topic_partitioner" { // only a relay that sends to Kafka needs it
			require.ErrorIs(t, fault(t, db, uses), setup.ErrOutdated)
			uses.Log = true
		}
		require.NoError(t, fault(t, db, uses), name)
		require.NoError(t, fault(t, db, setup.Uses{Consumer: true}), name)
	}
	require.ErrorIs(t, fault(t, db, uses), setup.ErrOutdated)
}

func TestMissingObjectsAreSeenWithoutAVersion(t *testing.T) {
	t.Parallel()
	require.ErrorIs(t, fault(t, testkit.DB(t), setup.Uses{Consumer: true}), setup.ErrOutdated)
	db := testkit.Migrated(t)
	testkit.Exec(t, db, "comment on table millrace.schema_version is null")
	require.NoError(t, fault(t, db, setup.Uses{Consumer: true}))
	for there, back := range map[string]string{
		"alter table millrace.inbox rename claimed_by to gone": "alter table millrace.inbox rename gone to claimed_by",
		"alter table millrace.inbox_key rename to gone":        "alter table millrace.gone rename to inbox_key",
		"alter function millrace.mark_event rename to gone":    "alter function millrace.gone rename to mark_event",
	} {
		testkit.Exec(t, db, there)
		require.ErrorIs(t, fault(t, db, setup.Uses{Consumer: true}), setup.ErrOutdated, there)
		testkit.Exec(t, db, back)
	}
}

func TestMissingPrivilegesOnPresenceAreLoggedOnceWithTheirGrantAndAreNoError(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	role := testkit.Open(t, "pgx", testkit.As(t, dsn, migrations.Relay, migrations.Consumer))
	name := testkit.Scan[string](t, role, "select current_user")
	logOfTwoLooks := func() map[watermill.LogLevel][]watermill.CapturedMessage {
		log := watermill.NewCaptureLogger()
		check := setup.NewCheck(role, postgres.DefaultSchema, func() setup.Uses { return setup.Uses{Relay: true, Consumer: true} }, log)
		for range 2 {
			require.NoError(t, check.Ask(t.Context(), role))
			require.NoError(t, check.Fault())
		}
		return log.Captured()
	}
	testkit.Exec(t, db, "revoke all on millrace.process_presence from "+name)
	logged := logOfTwoLooks()
	require.Empty(t, logged[watermill.ErrorLogLevel])
	require.Len(t, logged[watermill.InfoLogLevel], 1)
	_, grant, _ := strings.Cut(logged[watermill.InfoLogLevel][0].Fields["error"].(string), "run: ")
	testkit.Exec(t, db, grant)
	require.Empty(t, logOfTwoLooks())

	testkit.Exec(t, db, "revoke all on millrace.process_presence, millrace.audit from "+name)
	require.Len(t, logOfTwoLooks()[watermill.ErrorLogLevel], 1, "the lack of another privilege is still an error")
}
