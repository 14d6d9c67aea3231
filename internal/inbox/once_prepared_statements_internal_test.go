package inbox

import (
	"database/sql"
	"fmt"
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// In encodings such as GBK, a character's last byte can be a backslash. That could break the escaping and end a literal early.
func TestNoEncodingOfTheSessionLetsATextOutOfItsLiteral(t *testing.T) {
	t.Parallel()
	_, dsn := testkit.Database(t)
	for _, encoding := range []string{"UTF8", "GBK", "SJIS", "BIG5", "LATIN1"} {
		db := testkit.Open(t, "pgx", dsn)
		db.SetMaxOpenConns(1)
		testkit.Exec(t, db, "set client_encoding = "+encoding)
		for _, text := range []string{`€\'; select 'other' --`, `é\`, `a\'`} {
			var stored []byte
			require.NoError(t, db.QueryRow(fmt.Sprintf("select convert_to(%s, 'UTF8')", literals(t, text)...)).Scan(&stored), "%s: %s", encoding, text)
			require.Equal(t, text, string(stored), encoding)
		}
	}
}

func TestBytesAndExtremeNumbersReachAPreparedStatement(t *testing.T) {
	t.Parallel()
	_, dsn := testkit.Database(t)
	keep := newPrepared("select set_config('test.kept', concat_ws(' ', encode($1::bytea, 'hex'), $2::int, $3::int, $4::bigint, $5::bigint), true)")
	for _, driver := range []string{"postgres", "pgx"} {
		for _, setting := range stringSettings(t) {
			db := testkit.Open(t, driver, dsn+"&standard_conforming_strings="+setting)
			for _, blob := range [][]byte{{}, []byte("text"), {0, 255, '\'', '\\'}} {
				tx, err := db.BeginTx(t.Context(), nil)
				require.NoError(t, err)
				_, err = keep.begin(t.Context(), tx, ReadCommitted, blob, int32(math.MinInt32), math.MaxInt32, int64(math.MinInt64), int64(math.MaxInt64))
				require.NoError(t, err, "%s, %s", driver, setting)
				kept := testkit.Scan[string](t, tx, "show test.kept")
				require.NoError(t, tx.Rollback())
				want := fmt.Sprintf("%x -2147483648 2147483647 -9223372036854775808 9223372036854775807", blob)
				require.Equal(t, want, kept, "%s, %s", driver, setting)
			}
		}
	}
}

// stringSettings returns the values of standard_conforming_strings that the server accepts. PostgreSQL 19 refuses "off".
func stringSettings(t *testing.T) []string {
	t.Helper()
	if testkit.Scan[int](t, testkit.DB(t), "show server_version_num") >= 190000 {
		return []string{"on"}
	}
	return []string{"on", "off"}
}

func literals(t *testing.T, args ...any) (found []any) {
	t.Helper()
	for _, arg := range args {
		text, err := literal(arg)
		require.NoError(t, err)
		found = append(found, text)
	}
	return found
}

func TestWhatHasNoLiteralIsRefused(t *testing.T) {
	for name, arg := range map[string]any{"NUL": "a\x00b", "no text": "\xff", "kind": 1.5} {
		_, err := literal(arg)
		require.Error(t, err, name)
	}
}

// The client cannot know whether a session has the prepared statement. The session may be fresh, reset by a pooler, or prepared by
// another client.
func TestPreparedStatementsSurviveTheSessionsThatForgetThem(t *testing.T) {
	t.Parallel()
	_, dsn := testkit.Database(t)
	for driver, mode := range map[string]string{"postgres": "", "pgx": "&default_query_exec_mode=simple_protocol"} {
		t.Run(driver, func(t *testing.T) {
			db := testkit.Open(t, driver, dsn+mode)
			db.SetMaxOpenConns(1)
			exec := func(statement string) {
				t.Helper()
				testkit.Exec(t, db, statement)
			}
			exec("create table kept_" + driver + " (n int, isolation text)")
			insert := newPrepared("insert into kept_" + driver +
				" values ($1::int, current_setting('transaction_isolation'))")
			prepared := func() int {
				t.Helper()
				return testkit.Scan[int](t, db, "select count(*) from pg_prepared_statements where from_sql")
			}
			for n, before := range []string{"select 1", "select 1", "discard all", "deallocate all;" + insert.prepare, "deallocate all"} {
				exec(before)
				exec("set default_transaction_isolation = 'serializable'")
				tx, err := db.BeginTx(t.Context(), &sql.TxOptions{Isolation: sql.LevelReadCommitted})
				require.NoError(t, err)
				result, err := insert.begin(t.Context(), tx, ReadCommitted, n)
				require.NoError(t, err, before)
				rows, err := result.RowsAffected()
				require.NoError(t, err)
				require.EqualValues(t, 1, rows)
				require.NoError(t, tx.Commit())
				require.Equal(t, 1, prepared())
			}
			kept := testkit.Scan[int](t, db, "select count(distinct n) from kept_"+driver+
				" where isolation = 'read committed'")
			require.Equal(t, 5, kept)
		})
	}
}

// A database is made read-only by default to keep programs from writing; a driver that heeds it is not overruled.
func TestTheFirstTransactionOfASessionMayWriteWhereTheNextMay(t *testing.T) {
	t.Parallel()
	_, dsn := testkit.Database(t)
	for driver, expected := range map[string]string{"postgres": "off", "pgx": "on"} { // lib/pq asks for READ WRITE
		t.Run(driver, func(t *testing.T) {
			db := testkit.Open(t, driver, dsn+"&default_transaction_read_only=on")
			db.SetMaxOpenConns(1)
			nothing := newPrepared("select $1::int")
			for n := range 2 {
				tx, err := db.BeginTx(t.Context(), &sql.TxOptions{Isolation: sql.LevelReadCommitted})
				require.NoError(t, err)
				_, err = nothing.begin(t.Context(), tx, ReadCommitted, n)
				require.NoError(t, err)
				require.Equal(t, expected, testkit.Scan[string](t, tx, "show transaction_read_only"))
				require.NoError(t, tx.Commit())
			}
		})
	}
}

func TestAnErrorOfAPreparedStatementIsItsOwn(t *testing.T) {
	t.Parallel()
	db, _ := testkit.Database(t)
	divide := newPrepared("select 1 / $1::int")
	for range 2 { // without it, and with it
		tx, err := db.BeginTx(t.Context(), nil)
		require.NoError(t, err)
		_, err = divide.begin(t.Context(), tx, ReadCommitted, 0)
		state := postgres.State(err)
		require.Equal(t, "22012", state)
		require.NoError(t, tx.Rollback())
		_, err = divide.begin(t.Context(), tx, ReadCommitted, "no text: \xff")
		require.ErrorContains(t, err, "$1")
	}
}
