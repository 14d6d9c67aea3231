package postgres_test

import (
	"crypto/tls"
	"encoding/pem"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// rootFile returns the name of a file with a certificate.
func rootFile(t *testing.T) string {
	server := httptest.NewTLSServer(nil)
	defer server.Close()
	file := filepath.Join(t.TempDir(), "root.pem")
	require.NoError(t, os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600))
	return file
}

// use sets a variable, or returns a parameter for a URL.
func use(t *testing.T, setting string) (query string) {
	if name, value, _ := strings.Cut(setting, "="); strings.HasPrefix(name, "PG") {
		t.Setenv(name, value)
		return ""
	}
	return setting
}

func TestBothDriversRefuseASettingAlikeAndNameIt(t *testing.T) {
	for _, setting := range []string{
		"gssencmode=require", "PGGSSENCMODE=require", "sslcrl=/crl.pem", "PGSSLCRL=/crl.pem", "PGSSLCRLDIR=/crl", "PGREQUIREPEER=postgres",
		"PGREQUIRESSL=1", "hostaddr=192.0.2.1,192.0.2.2", "PGHOSTADDR=db", "host=@abstract", "ssl_min_protocol_version=1.3",
		"sslnegotiation=direct&sslmode=allow", "sslmode=verify_full&sslmode=require", "connect_timeout=x", "target_session_attrs=x",
		"service=absent", "pool_max_conns=0",
	} {
		t.Run(setting, func(t *testing.T) {
			useService(t, "")
			address := "postgres://u:kV9wX2@db/shop?" + use(t, setting)
			_, err := postgres.ParsePool(address)
			name, _, _ := strings.Cut(setting, "=")
			require.ErrorIs(t, err, postgres.ErrAddress)
			require.ErrorContains(t, err, name)
			require.NotContains(t, err.Error(), "kV9wX2")
			require.Equal(t, err, postgres.Connector{Address: address}.Validate())
		})
	}
}

func TestBothDriversAcceptHarmlessVariablesOfLibpq(t *testing.T) {
	for _, setting := range []string{"PGGSSENCMODE=disable", "PGCHANNELBINDING=prefer", "PGDATESTYLE=ISO", "PGSSLCOMPRESSION=0", "PGSSLMODE="} {
		t.Run(setting, func(t *testing.T) {
			address := "postgres://u:p@db:1/shop?sslmode=disable" + use(t, setting)
			for _, parse := range []func(string) (login, error){onPGX, onPQ} {
				got, err := parse(address)
				require.NoError(t, err)
				require.Equal(t, login{"u db:1 shop map[]", "p"}, got)
			}
		})
	}
}

func TestHostaddrIsDialedAndTheCertificateMustNameTheHost(t *testing.T) {
	t.Parallel()
	const address = "postgres://db/shop?hostaddr=192.0.2.1&sslmode=verify-full&ssl_min_protocol_version=TLSv1.3"
	config, err := postgres.ParsePGX(address)
	require.NoError(t, err)
	require.Equal(t, []any{"192.0.2.1", "db", uint16(tls.VersionTLS13)}, []any{config.Host, config.TLSConfig.ServerName, config.TLSConfig.MinVersion})
	require.Empty(t, config.RuntimeParams)
	other, err := postgres.ParsePQ(address)
	require.NoError(t, err)
	require.Equal(t, []any{"192.0.2.1", "db", pq.SSLProtocolVersionTLS13}, []any{other.Hostaddr.String(), other.Host, other.SSLMinProtocolVersion})
}

func TestARemoteHostaddrRequiresTLS(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	t.Setenv("PGHOSTADDR", "192.0.2.1")
	for _, address := range []string{"postgres://localhost/shop", "host=/run/db", "postgres:///shop"} {
		requireMode(t, "verify-full", address)
	}
}

func TestNothingLowersTheTLSThatAServiceRequires(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	useService(t, "sslmode=verify-full")
	for _, query := range []string{"", "&ssl=true", "&sslmode=", "&sslmode=disable", "&sslmode=require"} {
		requireMode(t, "verify-full", "postgres://db/shop?service=shop"+query)
	}
}

func TestAServiceWithTwoReadingsIsRefused(t *testing.T) {
	for lines, twice := range map[string]string{"sslmode=verify-full\n[shop]\ndbname=a": "[shop]", "sslmode=verify-full\nsslmode = disable": "sslmode"} {
		useService(t, lines)
		_, err := postgres.ParsePool("service=shop")
		require.ErrorContains(t, err, twice+" twice")
	}
	useService(t, "#a\n#a\n\n\ndbname=a\n[other]\ndbname=b\n[other]")
	_, err := postgres.ParsePool("service=shop")
	require.NoError(t, err)
}

func TestAServiceGivesLibPQItsRootCertificateAndItsChoiceOfServer(t *testing.T) {
	root := rootFile(t)
	useService(t, "host=localhost\ntarget_session_attrs=primary\nsslrootcert="+root)
	requireMode(t, "verify-ca", "service=shop")
	config, err := postgres.ParsePQ("service=shop")
	require.NoError(t, err)
	require.Equal(t, []any{root, pq.TargetSessionAttrsPrimary}, []any{config.SSLRootCert, config.TargetSessionAttrs})
}

func TestLibPQVerifiesTheHostIfVerifyCAHasNoRootCertificate(t *testing.T) {
	home, root := t.TempDir(), rootFile(t)
	t.Setenv("HOME", home)
	requirePQ := func(want, settings string) {
		t.Helper()
		got, err := modeOfConnector("host=db sslmode=verify-ca " + settings)
		require.NoError(t, err, settings)
		require.Equal(t, want, got, settings)
	}
	const inline = "sslinline=true sslcert=CERT sslkey=KEY"
	requirePQ("verify-full", "")
	requirePQ("verify-ca", "sslrootcert="+root)
	requirePQ("verify-ca", inline+" sslrootcert=ROOT")

	require.NoError(t, os.Mkdir(filepath.Join(home, ".postgresql"), 0o700))
	require.NoError(t, os.Rename(root, filepath.Join(home, ".postgresql", "root.crt")))
	requirePQ("verify-ca", "")
	requirePQ("verify-full", inline) // lib/pq then ignores that file
}

func requireMode(t *testing.T, want, address string) {
	t.Helper()
	for _, modeAt := range []func(string) (string, error){modeOfPool, modeOfConnector} {
		got, err := modeAt(address)
		require.NoError(t, err, address)
		require.Equal(t, want, got, address)
	}
}

func TestOnlyLibPQTakesItsOwnFormsOfTLS(t *testing.T) {
	t.Parallel()
	const registered, inline = "host=db sslmode=pqgo-shop", "host=localhost sslinline=true sslrootcert=ROOT sslcert=CERT sslkey=KEY"
	config, err := postgres.ParsePQ(registered)
	require.NoError(t, err)
	require.EqualValues(t, "pqgo-shop", config.SSLMode)
	config, err = postgres.ParsePQ(inline)
	require.NoError(t, err)
	require.Equal(t, []any{true, "ROOT", "CERT", "KEY"}, []any{config.SSLInline, config.SSLRootCert, config.SSLCert, config.SSLKey})
	require.Contains(t, []pq.SSLMode{pq.SSLModeRequire, pq.SSLModeVerifyCA}, config.SSLMode)
	for _, address := range []string{registered, inline} {
		_, err := postgres.ParsePGX(address)
		require.ErrorContains(t, err, "work only in NewConnector")
		require.NotContains(t, err.Error(), "KEY")
	}
}
