//go:build full

package cli_test

import (
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	commands "github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

// says waits until the first line of /readyz contains the text.
func (r *relay) says(text string) {
	r.t.Helper()
	testkit.Eventually(r.t, func() bool {
		_, answer := r.get("/readyz")
		first, _, _ := strings.Cut(answer, "\n")
		return first == text || text != "ok" && strings.Contains(first, text)
	}, time.Minute, 100*time.Millisecond, text)
}

func TestAddressesOfProvidersAreUnderstoodOrTheParameterIsNamed(t *testing.T) {
	t.Parallel()
	_, dsn := testkit.MigratedDatabase(t)
	gone, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	require.NoError(t, gone.Close())
	twoHosts := readdressed(t, dsn, func(u *url.URL) { u.Host = gone.Addr().String() + "," + u.Host })
	r := startRelay(t, twoHosts+"&target_session_attrs=read-write&gssencmode=disable&channel_binding=prefer&keepalives=1&keepalives_idle=30")
	r.says("ok") // the listener has connected too
	r.stop(syscall.SIGTERM, 0)

	for _, parameter := range []string{"gssencmode=require", "pgbouncer=true", "keepalives_idle=soon", "channel_binding=require", "connect_timeout=x"} {
		got := run(t, command(t, millrace, []string{"MILLRACE_DATABASE_URL=" + dsn + "&" + parameter}, "migrate", "status"))
		name, _, _ := strings.Cut(parameter, "=")
		require.Equal(t, 2, got.code, got.stderr)
		require.Contains(t, got.stderr, name)
	}
}

func TestCommandsWorkWithChannelBinding(t *testing.T) {
	t.Parallel()
	server := testkit.StartPostgres(t)
	db := testkit.Open(t, "postgres", server.DSN())
	data := testkit.Scan[string](t, db, "show data_directory")
	pair := newAuthority(t, "server's").issue(t, "server", true)
	for name, content := range map[string][]byte{"server.crt": pair, "server.key": pair, "pg_hba.conf": []byte("host all all all scram-sha-256\n")} {
		require.NoError(t, exec.Command("cp", "-a", filepath.Join(data, "PG_VERSION"), filepath.Join(data, name)).Run()) // for its owner
		require.NoError(t, os.WriteFile(filepath.Join(data, name), content, 0o600))
	}
	for _, statement := range []string{"alter system set ssl = on", "select pg_reload_conf()"} {
		testkit.Exec(t, db, statement)
	}
	dsn := readdressed(t, server.DSN(), func(u *url.URL) { u.RawQuery = "sslmode=require&channel_binding=require" })
	succeeds := func(line string) string {
		got := run(t, command(t, millrace, append(kafkaEnvironment(t), "MILLRACE_DATABASE_URL="+dsn), strings.Fields(line)...))
		require.Zero(t, got.code, "%s: %s%s", line, got.stdout, got.stderr)
		return got.stdout
	}
	succeeds("migrate up")
	commit(t, db, testkit.Topic(t, 1), "a")
	r := startRelay(t, dsn)
	r.says("ok")
	require.Eventually(t, func() bool {
		return db.QueryRow("select from millrace.outbox_status where state = 'sent'").Scan() == nil
	}, time.Minute, 50*time.Millisecond)
	for _, line := range []string{"outbox stats", "outbox show a", "dlq list", "reconcile run", "retention run --dry-run"} {
		succeeds(line)
	}
	r.stop(syscall.SIGTERM, 0)
}

func TestRunReadsAReplacedDatabasePassword(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	address, err := url.Parse(testkit.As(t, dsn, migrations.Relay))
	require.NoError(t, err)
	role, secret := address.User.Username(), filepath.Join(t.TempDir(), "url")
	require.NoError(t, os.WriteFile(secret, []byte(address.String()), 0o600))
	r := startRelayWith(t, append(kafkaEnvironment(t), "MILLRACE_DATABASE_URL_FILE="+secret))
	r.says("ok")
	testkit.Exec(t, db, "alter role "+role+" password 'second-example'")
	testkit.Exec(t, db, "select pg_terminate_backend(pid) from pg_stat_activity where usename = $1", role)
	r.says("not ready")
	require.NoError(t, os.WriteFile(secret, []byte(testkit.Login(t, dsn, role, "second-example")+"\n"), 0o600))
	r.says("ok")
	r.stop(syscall.SIGTERM, 0)
}

func TestKafkaSecretsAreReadForEachConnection(t *testing.T) {
	t.Parallel()
	password, pair, issuer := filepath.Join(t.TempDir(), "password"), filepath.Join(t.TempDir(), "pair"), newAuthority(t, "client's")
	replace := func(name string) {
		require.NoError(t, os.WriteFile(password, []byte(name+"\n"), 0o600))
		require.NoError(t, os.WriteFile(pair, issuer.issue(t, name, false), 0o600))
	}
	replace("first")
	c, _, err := config.Load(config.Sources{Environment: kafkaSettings(map[string]string{
		"TLS_ENABLED": "true", "TLS_CERT_FILE": pair, "TLS_KEY_FILE": pair,
		"SASL_MECHANISM": "PLAIN", "SASL_USERNAME": saslUser, "SASL_PASSWORD_FILE": password,
	})})
	require.NoError(t, err)
	connection, err := commands.Connection(c.Kafka)
	require.NoError(t, err)
	require.NotNil(t, connection.ReadPassword)
	replace("second")
	for range 2 {
		read, err := connection.ReadPassword(t.Context())
		require.NoError(t, err)
		require.Equal(t, "second", read)
		settings, err := connection.ReadTLS(t.Context())
		require.NoError(t, err)
		require.Equal(t, "second", settings.Certificates[0].Leaf.Subject.CommonName)
		require.NoError(t, os.Truncate(password, 0)) // half replaced
		require.NoError(t, os.Truncate(pair, 0))
	}
}

func TestReadinessFollowsASilentDatabaseAndEmptiedTables(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	proxy, through := testkit.NewProxy(t, dsn)
	r := startRelayWith(t, append(kafkaEnvironment(t), "MILLRACE_DATABASE_URL="+through, "MILLRACE_RELAY_CLOSE_TIMEOUT=1s"))
	r.says("ok")
	back := proxy.Silence()
	r.says("not ready: PostgreSQL is unreachable")
	r.becomes("/livez", http.StatusOK)
	back()
	r.says("ok")
	testkit.Exec(t, db, "delete from millrace.outbox_control")
	r.says(`run "millrace migrate up"`)
	proxy.Silence()
	began := time.Now()
	r.stop(syscall.SIGTERM, 0)
	t.Logf("stopped in %s", time.Since(began))
}

func TestReadinessFollowsTheSendsAndNotOnlyAPing(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	brokers, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "orders"))
	require.NoError(t, err)
	defer brokers.Close()
	brokers.ControlKey(kmsg.Produce.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
		brokers.KeepControl()
		return nil, nil, true
	})
	r := startRelayWith(t, []string{"MILLRACE_DATABASE_URL=" + dsn, "MILLRACE_RELAY_CLOSE_TIMEOUT=1s"}, "--kafka-brokers", brokers.ListenAddrs()[0])
	r.says("ok")
	commit(t, db, "orders", "a")
	r.says(`not ready: kafka: sending to "orders" has failed`)
	r.stop(syscall.SIGTERM, 0)
}
