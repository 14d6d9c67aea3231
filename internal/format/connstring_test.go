package format_test

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/format/connstring"
)

func FuzzConnectionString(f *testing.F) {
	for _, seed := range []string{
		"postgres://u:a?b#c@a:1,[::1]/x@y/z?application_name=a+b&ssl=true", "postgres://%2Frun?user=a@b", "postgresql://u:12/a@b/c#d", `host=a password='b\'' c=`,
	} {
		f.Add(seed)
	}
	// Other parameters could name a file, which pgx would read.
	withoutFiles := pgconn.ParseConfigOptions{ConnStringAllowedKeys: []string{"host", "port", "user", "password", "dbname", "sslmode", "application_name"}}
	f.Fuzz(func(t *testing.T, text string) {
		address, err := connstring.Parse(text)
		extended, errAfter := connstring.Parse(connstring.WithDefault(text, "connect_timeout", "1"))
		require.Equal(t, err, errAfter)
		require.Equal(t, address.Doubt, extended.Doubt)
		if err == nil {
			require.Contains(t, extended.Encode(), "connect_timeout=")
			again, err := connstring.Parse(address.Encode())
			require.NoError(t, err)
			require.Equal(t, address.Encode(), again.Encode())
		}

		// We differ from pgx on purpose where it takes an @ in a parameter for the login's end, or a password's end for the host.
		want, err := pgconn.ParseConfigWithOptions(text, withoutFiles)
		if err != nil || want.User == "" || strings.Contains(want.User+want.Password, "=") || strings.Count(text, "@") > 1 {
			return
		}
		address, err = connstring.Parse(text)
		if err != nil && (strings.ContainsAny(text, "%[") || strings.Contains(text, "port")) {
			return // pgx also accepts anything in brackets, and a port that has an encoded sign, or is malformed and then overridden
		}
		require.NoError(t, err)
		got, err := pgconn.ParseConfigWithOptions(address.Encode(), withoutFiles)
		require.NoError(t, err)
		login := func(c *pgconn.Config) []any {
			return []any{c.User, c.Password, c.Host, c.Port, c.Database, c.RuntimeParams, len(c.Fallbacks)}
		}
		require.Equal(t, login(want), login(got))
	})
}
