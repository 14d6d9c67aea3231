package postgres_test

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

func TestAnAddressThatLibPQTakesElsewhereIsRefused(t *testing.T) {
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
			err = postgres.Connector{Address: c.address}.Validate()
			if c.remedy == "" {
				require.NoError(t, err)
				return
			}
			require.ErrorContains(t, err, c.remedy)
			require.NotContains(t, err.Error(), "kV9wX2")
			_, byCommand := postgres.CommandConnector{Address: c.address}.Connect(ended(t))
			require.Equal(t, err, byCommand)
		})
	}
}

func TestTheCommandRefusesAKeyThatEveryUserCanRead(t *testing.T) {
	t.Parallel()
	server := httptest.NewTLSServer(nil)
	defer server.Close()
	der, err := x509.MarshalPKCS8PrivateKey(server.TLS.Certificates[0].PrivateKey)
	require.NoError(t, err)
	key := filepath.Join(t.TempDir(), "key.pem")
	require.NoError(t, os.WriteFile(key, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), 0o600))
	connector := postgres.CommandConnector{Address: "postgres://" + server.Listener.Addr().String() + "?sslmode=require&sslcert=" + rootFile(t) + "&sslkey=" + key}
	_, err = connector.Connect(ended(t))
	require.NotErrorIs(t, err, postgres.ErrAddress)
	require.NoError(t, os.Chmod(key, 0o644))
	_, err = connector.Connect(ended(t))
	require.ErrorContains(t, err, "chmod")
}

// ended returns a context with which nothing is dialed.
func ended(t *testing.T) context.Context {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	return ctx
}
