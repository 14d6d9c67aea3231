//go:build gate

package inbox

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestLiteralsArriveAsTheyWere(t *testing.T) {
	_, dsn := testkit.Database(t)
	at := time.Date(2026, 2, 3, 4, 5, 6, 789_012_000, time.UTC)
	for _, driver := range []string{"postgres", "pgx"} {
		for _, setting := range stringSettings(t) {
			db := testkit.Open(t, driver, dsn)
			db.SetMaxOpenConns(1)
			testkit.Exec(t, db, "set standard_conforming_strings = "+setting)
			for _, text := range []string{"", "it's", `a\b`, `\'; drop table x; --`, "$1 $2", "two\nlines -- no comment", "é€😀", `E'\x00'`, "%s{{schema}}"} {
				for _, blob := range [][]byte{{}, {0, 255, '\'', '\\'}, nil} {
					statement := fmt.Sprintf("select %s::text, %s::bytea, %s::bigint, %s::timestamptz, %[5]s::int, %[2]s::bytea is null",
						literals(t, text, postgres.Nullable(blob), int64(-5), at, nil)...)
					var first string
					var bytes []byte
					var n int64
					var when time.Time
					var none *int
					var null bool
					require.NoError(t, db.QueryRow(statement).Scan(&first, &bytes, &n, &when, &none, &null), statement)
					require.Equal(t, text, first)
					require.Equal(t, blob == nil, null)
					require.Equal(t, string(blob), string(bytes))
					require.EqualValues(t, -5, n)
					require.True(t, at.Equal(when))
					require.Nil(t, none)
				}
			}
		}
	}
}
