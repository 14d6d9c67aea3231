package postgres_test

import (
	"context"
	"crypto/x509"
	"database/sql"
	"encoding/pem"
	"errors"
	"math/rand/v2"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/commandconn"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestOnlyNewConnectorRefusesAnAddressThatLibPQTakesElsewhere(t *testing.T) {
	for _, c := range []struct{ address, variable, remedy string }{
		{"postgres://u:kV9wX2@/shop", "", "add host=localhost"},
		{"postgres://:6432/shop", "", "add host=localhost"},
		{"dbname=shop sslmode=verify-full", "", "add host=localhost"},
		{"service=shop", "", "add host=localhost"},
		{"postgres://u:kV9wX2@a,b:6432/shop", "", "give each host its port"},
		{"postgres://a,b/shop", "PGPORT=6432", "give each host its port"},
		{"postgres://db/shop?search_path=a&search_path=b", "", "each parameter once"},
		{"postgres://db/shop?application_name=a#&host=other", "", "write # as %23"},
		{"host=db service=shop dbname=''", "", "empty dbname"},
		{"host=db database=a dbname=b", "", "keep one"},
		{"postgres:///shop", "PGHOST=/run/db", ""},
		{"postgres:///shop?host=/run/db", "", ""},
		{"postgres://a,b/shop", "", ""},
		{"postgres://a:6432,b/shop", "", ""},
		{"postgres://db/shop?password=a#b&search_path=a&search_path=a", "", ""},
	} {
		t.Run(c.address, func(t *testing.T) {
			useService(t, "dbname=shop")
			t.Setenv("PGHOST", "")
			require.NoError(t, os.Unsetenv("PGHOST"))
			use(t, c.variable)
			_, err := postgres.ParsePool(c.address)
			require.NoError(t, err, "Open has always read it as pgx does")
			requireCommandAccepts(t, c.address)
			err = postgres.Connector{Address: c.address}.Validate()
			if c.remedy == "" {
				require.NoError(t, err)
				return
			}
			require.ErrorContains(t, err, c.remedy)
			require.NotContains(t, err.Error(), "kV9wX2")
		})
	}
}

// Kubernetes mounts a secret with this mode by default.
func TestTheCommandAcceptsAKeyThatEveryUserCanReadAsOpenDoes(t *testing.T) {
	t.Parallel()
	server := httptest.NewTLSServer(nil)
	defer server.Close()
	der, err := x509.MarshalPKCS8PrivateKey(server.TLS.Certificates[0].PrivateKey)
	require.NoError(t, err)
	key := filepath.Join(t.TempDir(), "key.pem")
	require.NoError(t, os.WriteFile(key, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), 0o600))
	require.NoError(t, os.Chmod(key, 0o644))
	address := "postgres://" + server.Listener.Addr().String() + "?sslmode=require&sslcert=" + rootFile(t) + "&sslkey=" + key
	_, err = postgres.ParsePool(address)
	require.NoError(t, err)
	requireCommandAccepts(t, address)
}

// The server has no TLS, so a login succeeds only if the address is read as one that does not require it.
func TestTheCommandLogsInWhereOpenDoesAndNeverSkipsRequiredTLS(t *testing.T) {
	t.Parallel()
	place, _, _ := strings.Cut(testkit.DSN(t), "?")
	parameters := []string{
		"sslmode=disable", "sslmode=prefer", "sslmode=", "sslmode=require", "sslmode=verify-full", "sslinline=true",
		"application_name=a", "application_name=b#", "search_path=a", "search_path=b", "connect_timeout=20", "connect_timeout=30",
	}
	logsIn := func(db *sql.DB) bool { return errors.Join(db.PingContext(t.Context()), db.Close()) == nil }
	random, outcomes := rand.New(rand.NewPCG(1, 1)), map[bool]int{}
	for range 40 {
		var query []string
		required := false
		for range 4 {
			p := parameters[random.IntN(len(parameters))]
			if mode, isMode := strings.CutPrefix(p, "sslmode="); isMode && mode != "" {
				required = mode != "disable" && mode != "prefer"
			}
			query = append(query, p)
		}
		address := place + "?" + strings.Join(query, "&")
		byCommand := logsIn(sql.OpenDB(commandconn.Connector{Address: address}))
		pool, err := postgres.OpenDB("pgx", address)
		require.Equal(t, err == nil && logsIn(pool), byCommand, query)
		require.False(t, required && byCommand, query)
		outcomes[byCommand]++
	}
	require.Len(t, outcomes, 2)
}

// requireCommandAccepts stops the login before anything is dialed.
func requireCommandAccepts(t *testing.T, address string) {
	t.Helper()
	accepted := errors.New("the address has been read")
	stop := func(context.Context) (string, string, error) { return "", "", accepted }
	_, err := commandconn.Connector{Address: address, Login: stop}.Connect(t.Context())
	require.ErrorIs(t, err, accepted)
}
