package command_test

import (
	"context"
	"database/sql"
	"strings"
	"testing"
	"time"

	"github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// modeOfCommand holds for the command's pool and for its relay.
func modeOfCommand(databaseURL string) (string, error) {
	config, err := postgres.ParsePGX(databaseURL)
	if err != nil {
		return "", err
	}
	return testkit.ModeOfPGX(&config.Config), nil
}

func TestTheCommandNeverHasWeakerTLSThanTheUserWrote(t *testing.T) {
	testkit.NeverWeakerTLS(t, modeOfCommand)
}

func TestWithoutAModeTheListenerVerifiesTheServer(t *testing.T) {
	t.Setenv("HOME", t.TempDir()) // a root certificate in the real one would raise the mode
	mode, err := modeOfCommand("postgres://db.example.com/shop")
	require.NoError(t, err)
	require.Equal(t, "verify-full", mode)
}

func openDatabase(t *testing.T, address string) *sql.DB {
	db, err := command.OpenDatabase(t.Context(), config.Config{DatabaseURL: address})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	return db
}

func TestValuesSurviveUnusualDefaultsAndNothingStaysInTheSession(t *testing.T) {
	t.Parallel()
	db := openDatabase(t, testkit.DSNWithEncoding(t, "LATIN1")+"&bytea_output=escape&default_query_exec_mode=cache_statement")
	var (
		number, list, document, length string
		bytes                          []byte
		at                             time.Time
	)
	now := time.Now().UTC().Truncate(time.Microsecond)
	require.NoError(t, db.QueryRow("select $1::text, $2::text[], $3::jsonb, length($4::text), $5::bytea, $6::timestamptz + $7 * interval '1 s'",
		7, pq.Array([]string{"a b", "c"}), []byte(`{"a":1}`), "é", []byte{0, 255}, now, 1.5).Scan(&number, &list, &document, &length, &bytes, &at))
	require.Equal(t, []any{"7", `{"a b",c}`, `{"a": 1}`, "1", []byte{0, 255}, now.Add(1500 * time.Millisecond)}, []any{number, list, document, length, bytes, at})
	require.Zero(t, testkit.Scan[int](t, db, "select count(*) from pg_prepared_statements"))
}

// The process exits right after an interrupted statement returns.
func TestAnInterruptedStatementHasEndedAtTheServerWhenItReturns(t *testing.T) {
	t.Parallel()
	dsn := testkit.DSN(t)
	db, watcher := openDatabase(t, dsn), testkit.Open(t, "pgx", dsn)
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	ended := make(chan error, 1)
	go func() {
		_, err := db.ExecContext(ctx, "select pg_sleep(60)")
		ended <- err
	}()
	require.Eventually(t, func() bool {
		return watcher.QueryRow("select from pg_stat_activity where datname = current_database() and wait_event = 'PgSleep'").Scan() == nil
	}, time.Minute, 10*time.Millisecond)
	interrupt()
	require.Equal(t, postgres.QueryCanceled, postgres.State(<-ended))
}

func TestAFailedLoginNamesItsCauseOnceInOneLine(t *testing.T) {
	t.Parallel()
	_, err := command.OpenDatabase(t.Context(), config.Config{DatabaseURL: "postgres://u@/shop?host=" + t.TempDir()})
	require.Regexp(t, `^PostgreSQL is \w+: dial unix \S+ connect: [\w ]+$`, err)

	address := strings.Replace(testkit.DSN(t), "sslmode=disable", "require_auth=gss", 1) // so TLS is optional, and the server has none
	_, err = command.OpenDatabase(t.Context(), config.Config{DatabaseURL: address})
	require.ErrorContains(t, err, "require_auth")
	require.NotRegexp(t, "TLS|\n", err.Error())
}
