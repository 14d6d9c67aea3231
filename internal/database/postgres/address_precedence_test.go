package postgres_test

import (
	"database/sql"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func modeOfPool(address string) (string, error) {
	config, err := postgres.ParseServicePool(address)
	if err != nil {
		return "", err
	}
	return testkit.ModeOfPGX(&config.ConnConfig.Config), nil
}

func modeOfPGX(address string) (string, error) {
	config, err := postgres.ParsePGX(address)
	if err != nil {
		return "", err
	}
	return testkit.ModeOfPGX(&config.Config), nil
}

func modeOfConnector(address string) (string, error) {
	return testkit.ModeOfPQ(postgres.ParsePQ(address))
}

// useService writes a service file whose service "shop" has these lines.
func useService(t *testing.T, lines string) {
	file := filepath.Join(t.TempDir(), "services")
	require.NoError(t, os.WriteFile(file, []byte("[shop]\n"+lines), 0o600))
	t.Setenv("PGSERVICEFILE", file)
}

func TestNoParserGivesWeakerTLSThanTheUserWrote(t *testing.T) {
	for name, modeAt := range map[string]func(string) (string, error){
		"Open's pool": modeOfPool, "NewConnector": modeOfConnector, "DirectURL and the command": modeOfPGX,
	} {
		t.Run(name, func(t *testing.T) { testkit.NeverWeakerTLS(t, modeAt) })
	}
}

func TestBothDriversUseTheModeThatTheUserChose(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	useService(t, "sslmode=disable")
	for address, want := range map[string]string{
		"postgres://db/shop?ssl=true&sslmode=verify-full":        "verify-full",
		"postgres://db/shop?sslmode=verify-full&ssl=true":        "verify-full",
		"postgres://db/shop?service=shop&sslmode=verify-full":    "verify-full",
		"host=db service=shop sslmode=verify-full":               "verify-full",
		"postgres://db/shop?sslmode=disable&ssl=true":            "require",
		"postgres://db/shop?ssl=true&sslmode=disable":            "require",
		"postgres://db/shop?sslmode=verify-full&sslmode=disable": "verify-full",
		"postgres://db/shop?ssl=true":                            "verify-full",
		"postgres://localhost/shop?ssl=true":                     "require",
		"postgres://db/shop?service=shop":                        "disable",
		"host=db sslmode=require sslmode=disable":                "disable",
		"postgres:///shop?host=/run/db&sslmode=verify-full":      "disable", // a socket has no TLS
	} {
		for _, modeAt := range []func(string) (string, error){modeOfPool, modeOfConnector} {
			got, err := modeAt(address)
			require.NoError(t, err, address)
			require.Equal(t, want, got, address)
		}
	}
}

func TestOnLibPQTheLastRootCertificateOfTheAddressWins(t *testing.T) {
	useService(t, "sslrootcert=/service.pem")
	own := rootFile(t)
	for _, query := range []string{"service=shop&sslrootcert=" + own, "sslrootcert=/earlier.pem&sslrootcert=" + own + "&sslrootcert="} {
		config, err := postgres.ParsePQ("postgres://db/shop?" + query)
		require.NoError(t, err)
		require.Equal(t, own, config.SSLRootCert, query)
	}
}

// The default sslmode is chosen for the last one.
func TestOnLibPQTheLastHostAddressWins(t *testing.T) {
	t.Parallel()
	config, err := postgres.ParsePQ("postgres://localhost/shop?hostaddr=192.0.2.1&hostaddr=127.0.0.1")
	require.NoError(t, err)
	require.Equal(t, "127.0.0.1", config.Hostaddr.String())
}

func TestASocketAtTheStartOfAListDoesNotTurnTLSOffForOtherHosts(t *testing.T) {
	t.Parallel()
	server, err := pq.NewConfig(testkit.DSN(t)) // it has no TLS
	require.NoError(t, err)
	ping := func(mode string) error {
		address := fmt.Sprintf("host=%s,%s port=%d user=%s password='%s' dbname=%s sslmode=%s",
			t.TempDir(), server.Host, server.Port, server.User, server.Password, server.Database, mode)
		db := sql.OpenDB(postgres.Connector{Address: address})
		defer db.Close()
		return db.Ping()
	}
	require.ErrorContains(t, ping("verify-full"), "server refused TLS connection")
	require.NoError(t, ping("disable"))
}

func TestAParameterOverridesTheURLAndTheServiceUnlessItIsEmpty(t *testing.T) {
	useService(t, "host=served\nport=9\ndbname=served\nuser=served\npassword=served")
	// lib/pq by itself takes the value that sorts last, so each parameter sorts before the URL's own part.
	const url = "postgres://u:p@db:2/shop?sslmode=disable&"
	for address, want := range map[string]login{
		url + "dbname=copy":                                    {"u db:2 copy map[]", "p"},
		url + "dbname=first&dbname=copy":                       {"u db:2 copy map[]", "p"},
		url + "database=first&dbname=copy":                     {"u db:2 copy map[]", "p"},
		url + "host=/run/db":                                   {"u /run/db:2 shop map[]", "p"},
		url + "port=1":                                         {"u db:1 shop map[]", "p"},
		url + "user=a":                                         {"a db:2 shop map[]", "p"},
		url + "password=a":                                     {"u db:2 shop map[]", "a"},
		url + "host=&port=1":                                   {"u db:1 shop map[]", "p"},
		url + "port=&dbname=&user=&password=":                  {"u db:2 shop map[]", "p"},
		url + "service=shop":                                   {"u db:2 shop map[]", "p"},
		"postgres://?sslmode=disable&service=shop&dbname=copy": {"served served:9 copy map[]", "served"},
		`sslmode=disable service=shop password='a \' \\ b'`:    {"served served:9 served map[]", `a ' \ b`},
	} {
		got, err := onPGX(address)
		require.NoError(t, err, address)
		require.Equal(t, want, got, address)
		got, err = onPQ(address)
		require.NoError(t, err, address)
		require.Equal(t, want, got, address)
	}
}

func TestADefaultDoesNotOverrideTheService(t *testing.T) {
	useService(t, "connect_timeout=3\npool_max_conns=5")
	config, err := postgres.ParseServicePool("postgres://db/shop?service=shop")
	require.NoError(t, err)
	require.Equal(t, 3*time.Second, config.ConnConfig.ConnectTimeout)
	require.EqualValues(t, 5, config.MaxConns)
}

func TestAnEmptyModeInAListOfKeywordsOverridesNothing(t *testing.T) {
	t.Setenv("PGSSLMODE", "require")
	for address, want := range map[string]string{
		"host=db.example sslmode=verify-full sslmode=''":            "verify-full",
		"sslmode='' host=db.example sslmode='' user=app sslmode=":   "require",
		"sslmode='' host=db.example sslmode=verify-full sslmode=''": "verify-full",
	} {
		config, err := postgres.ParsePGX(address)
		require.NoError(t, err, address)
		require.Equal(t, "db.example", config.Host, address)
		require.Equal(t, want, testkit.ModeOfPGX(&config.Config), address)
	}
}
