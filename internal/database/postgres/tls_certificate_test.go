package postgres_test

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http/httptest"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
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
		require.Equal(t, "its certificate is not trusted", postgres.DescribePeer(err))
	}
}
