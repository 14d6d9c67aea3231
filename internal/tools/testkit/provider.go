package testkit

import (
	"database/sql"
	"fmt"
	"testing"

	"github.com/lib/pq"
	"github.com/stretchr/testify/require"
)

// RefuseWALFunctions makes one database answer as Amazon Aurora does with its default wal_level.
func RefuseWALFunctions(t testing.TB, db *sql.DB) {
	t.Helper()
	for _, name := range []string{"pg_current_wal_insert_lsn", "pg_current_wal_lsn", "pg_current_wal_flush_lsn", "pg_last_wal_replay_lsn"} {
		// PostgreSQL calls a built-in function by its id, so replacing its body would change nothing.
		_, err := db.ExecContext(t.Context(), fmt.Sprintf(`alter function pg_catalog.%s() rename to refused_%[1]s;
			create function pg_catalog.%[1]s() returns pg_lsn language plpgsql as
			$$ begin raise object_not_in_prerequisite_state using message = 'wal_level must be set to ''logical'''; end $$`, name))
		require.NoError(t, err)
	}
}

// DSNWithEncoding is DSN for a database with an encoding such as LATIN1.
func DSNWithEncoding(t testing.TB, encoding string) string {
	t.Helper()
	return copyOf(t, "template0", "locale 'C' encoding", pq.QuoteLiteral(encoding))
}
