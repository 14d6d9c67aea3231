package postgres_test

import (
	"crypto/tls"
	"crypto/x509"
	"database/sql"
	"encoding/pem"
	"fmt"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/commandconn"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestVerifyCAWithoutARootRefusesTheCertificateOfAnotherHost(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	server := httptest.NewUnstartedServer(nil)
	server.TLS = &tls.Config{NextProtos: []string{"postgresql"}}
	server.StartTLS() // its certificate names 127.0.0.1, but not localhost
	defer server.Close()
	port := server.Listener.Addr().(*net.TCPAddr).Port
	address := fmt.Sprintf("host=localhost hostaddr=127.0.0.1 port=%d sslmode=verify-ca sslnegotiation=direct", port)

	config, err := postgres.ParsePGX(address)
	require.NoError(t, err)
	_, ofPGX := pgx.ConnectConfig(t.Context(), config)
	_, ofPQ := postgres.Connector{Address: address}.Connect(t.Context())
	for _, err := range []error{ofPGX, ofPQ} {
		require.ErrorAs(t, err, new(x509.HostnameError))
		require.Contains(t, postgres.DescribePeer(err), "its certificate is not trusted")
	}
}

// connectors are all that read an address for a login.
func connectors(t *testing.T, address string) []*sql.DB {
	t.Helper()
	pools := []*sql.DB{sql.OpenDB(postgres.Connector{Address: address}), sql.OpenDB(commandconn.Connector{Address: address})}
	for _, driver := range []string{"postgres", "pgx"} {
		db, err := postgres.OpenDB(driver, address)
		require.NoError(t, err)
		pools = append(pools, db)
	}
	for _, db := range pools {
		t.Cleanup(func() { require.NoError(t, db.Close()) })
	}
	return pools
}

func TestWithoutAModeOnlyATrustedServerGetsTheLogin(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	source := httptest.NewTLSServer(nil) // only for its certificate, which nobody has signed
	source.Close()
	root := filepath.Join(t.TempDir(), "root.pem")
	require.NoError(t, os.WriteFile(root, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: source.Certificate().Raw}), 0o600))
	listener, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: source.TLS.Certificates, NextProtos: []string{"postgresql"}})
	require.NoError(t, err)
	var serving sync.WaitGroup
	defer serving.Wait()
	defer listener.Close()
	var logins atomic.Int64
	serving.Go(func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			if n, _ := conn.Read(make([]byte, 1024)); n > 0 {
				logins.Add(1)
			}
			conn.Close()
		}
	})
	address := fmt.Sprintf("host=db.example.test hostaddr=127.0.0.1 port=%d sslnegotiation=direct ", listener.Addr().(*net.TCPAddr).Port)

	for settings, mayLower := range map[string]bool{"": true, "sslmode=verify-full": false, "sslmode=verify-ca": false, "sslrootcert=system": false} {
		for n, db := range connectors(t, address+settings) {
			err := postgres.Ping(t.Context(), db)
			require.ErrorContains(t, err, "sslrootcert", "connector %d with %q", n, settings)
			require.Equal(t, 1, strings.Count(err.Error(), "sslrootcert"), err)
			require.Equal(t, mayLower, strings.Contains(err.Error(), "sslmode=require"), err)
			require.Equal(t, mayLower, strings.Contains(postgres.DescribePeer(err), "sslmode=require"), err)
		}
	}
	require.Zero(t, logins.Load())
	for _, settings := range []string{"sslmode=require", "sslrootcert=" + root} {
		for _, db := range connectors(t, address+settings) {
			before := logins.Load()
			require.Error(t, db.PingContext(t.Context()))
			require.Greater(t, logins.Load(), before, settings)
		}
	}
}

func TestWithoutAModeInlineCertificatesAlsoVerifyARemoteServer(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	for host, want := range map[string]string{"db": "verify-full", "localhost": "require"} {
		got, err := modeOfConnector("sslinline=true sslcert=CERT sslkey=KEY host=" + host)
		require.NoError(t, err)
		require.Equal(t, want, got, host)
	}
}

func TestOnlyAnAddressWithoutAModeIsAdvisedToDisableTLS(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	server, err := pq.NewConfig(testkit.DSN(t)) // it has no TLS
	require.NoError(t, err)
	for settings, mayLower := range map[string]bool{"": true, "sslmode=require": false} {
		for _, db := range connectors(t, fmt.Sprintf("host=db.example.test hostaddr=127.0.0.1 port=%d %s", server.Port, settings)) {
			err := postgres.Ping(t.Context(), db)
			require.ErrorContains(t, err, "turn TLS on")
			require.Equal(t, mayLower, strings.Contains(err.Error(), "sslmode=disable"), err)
		}
	}
}
