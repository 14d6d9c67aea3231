//go:build full

package cli_test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"log/slog"
	"maps"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/service"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
)

const (
	saslUser     = "shop"
	saslPassword = "canary-sasl-password"
	wrongSecret  = "canary-wrong-password"
)

// secured is Apache Kafka with listeners for TLS, for TLS with certificates of clients, and for TLS with SASL.
type secured struct {
	*service.Kafka
	authority, other *authority
	dir              string
	topic            string
}

func startSecured(t *testing.T) *secured {
	t.Helper()
	s := &secured{authority: newAuthority(t, "broker's"), other: newAuthority(t, "another"), dir: testkit.StateDir(t)}
	s.write(t, "broker.pem", s.authority.issue(t, "broker", true))
	s.write(t, "ca.pem", s.authority.pem)
	s.write(t, "other-ca.pem", s.other.pem)
	settings := map[string]string{
		"ssl.keystore.type": "PEM", "ssl.keystore.location": s.path("broker.pem"),
		"ssl.truststore.type": "PEM", "ssl.truststore.location": s.path("ca.pem"),
		"listener.name.mutual.ssl.client.auth": "required",
		"sasl.enabled.mechanisms":              "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER",
		// Kafka's built-in validator takes unsigned tokens, and checks their lifetime and scope.
		"listener.name.login.oauthbearer.sasl.jaas.config": `org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required ` +
			`unsecuredLoginStringClaim_sub="broker" unsecuredValidatorRequiredScope="kafka";`,
		"listener.name.login.oauthbearer.connections.max.reauth.ms": "3000",
		"listener.name.login.plain.sasl.jaas.config": `org.apache.kafka.common.security.plain.PlainLoginModule required user_` +
			saslUser + `="` + saslPassword + `";`,
	}
	for _, mechanism := range []string{"scram-sha-256", "scram-sha-512"} {
		settings["listener.name.login."+mechanism+".sasl.jaas.config"] = "org.apache.kafka.common.security.scram.ScramLoginModule required;"
	}
	s.Kafka = testkit.StartKafkaAs(t, service.KafkaConfig{
		Real: true, Settings: settings, Listeners: map[string]string{"ENCRYPTED": "SSL", "MUTUAL": "SSL", "LOGIN": "SASL_SSL"},
	})
	client := testkit.ClientOn(t, s.Brokers())
	for _, mechanism := range []kadm.ScramMechanism{kadm.ScramSha256, kadm.ScramSha512} { // one at a time
		altered, err := kadm.NewClient(client).AlterUserSCRAMs(t.Context(), nil, []kadm.UpsertSCRAM{
			{User: saslUser, Mechanism: mechanism, Iterations: 4096, Password: saslPassword},
		})
		require.NoError(t, err)
		require.NoError(t, altered.Error())
	}
	s.topic = testkit.TopicOn(t, s.Brokers(), 1)
	return s
}

func (s *secured) path(name string) string { return filepath.Join(s.dir, name) }

func (s *secured) write(t *testing.T, name string, content []byte) string {
	t.Helper()
	require.NoError(t, os.WriteFile(s.path(name), content, 0o644)) // the broker may be another user
	return s.path(name)
}

// settings are of a client that is let in on the listener.
func (s *secured) settings(t *testing.T, listener, mechanism string) map[string]string {
	t.Helper()
	settings := map[string]string{
		"BROKERS": s.Listener(listener), "TLS_ENABLED": "true", "TLS_CA_FILE": s.path("ca.pem"),
	}
	if listener == "MUTUAL" {
		pair := s.write(t, "client.pem", s.authority.issue(t, "client", false))
		settings["TLS_CERT_FILE"], settings["TLS_KEY_FILE"] = pair, pair
	}
	if mechanism != "" {
		settings["SASL_MECHANISM"], settings["SASL_USERNAME"] = mechanism, saslUser
		settings["SASL_PASSWORD_FILE"] = s.write(t, "password", []byte(saslPassword+"\n"))
	}
	return settings
}

func kafkaSettings(settings map[string]string) (environment []string) {
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		environment = append(environment, "MILLRACE_KAFKA_"+name+"="+settings[name])
	}
	return environment
}

// connection is the same for the libraries.
func (s *secured) connection(t *testing.T, settings map[string]string) kafka.Connection {
	t.Helper()
	authorities := x509.NewCertPool()
	content, err := os.ReadFile(settings["TLS_CA_FILE"])
	require.NoError(t, err)
	require.True(t, authorities.AppendCertsFromPEM(content))
	c := kafka.Connection{Brokers: []string{settings["BROKERS"]}, TLS: &tls.Config{RootCAs: authorities, MinVersion: tls.VersionTLS12}}
	if file := settings["TLS_CERT_FILE"]; file != "" {
		pair, err := tls.LoadX509KeyPair(file, file)
		require.NoError(t, err)
		c.TLS.Certificates = []tls.Certificate{pair}
	}
	if settings["SASL_MECHANISM"] != "" {
		c.SASL = kafka.SASL{Mechanism: settings["SASL_MECHANISM"], Username: saslUser, Password: saslPassword}
	}
	if c.SASL.Mechanism == kafka.SASLOAuthBearer {
		c.SASL.Username, c.SASL.Password = "", bearerToken("kafka", time.Hour)+"\n"
	}
	return c
}

// This test always uses Apache Kafka, even if the other tests use the embedded broker.
func TestKafkaWithTLSAndLogins(t *testing.T) {
	s := startSecured(t)
	_, dsn := testkit.MigratedDatabase(t)
	t.Run("lets in", func(t *testing.T) {
		for _, c := range []struct{ name, listener, mechanism string }{
			{"TLS", "ENCRYPTED", ""}, {"mutual TLS", "MUTUAL", ""}, {"PLAIN", "LOGIN", kafka.SASLPlain},
			{"SCRAM-SHA-256", "LOGIN", kafka.SASLScramSHA256}, {"SCRAM-SHA-512", "LOGIN", kafka.SASLScramSHA512},
		} {
			t.Run(c.name, func(t *testing.T) { s.letsIn(t, dsn, s.settings(t, c.listener, c.mechanism)) })
		}
	})
	t.Run("tokens", func(t *testing.T) { s.takesTokens(t, dsn) })
	t.Run("refuses", func(t *testing.T) { s.refuses(t, dsn) })
	t.Run("a publisher that is refused says so", func(t *testing.T) {
		connection := s.connection(t, s.settings(t, "LOGIN", kafka.SASLScramSHA512))
		connection.SASL.Password = wrongSecret
		var log strings.Builder
		handler := slog.NewTextHandler(&log, &slog.HandlerOptions{Level: watermill.LevelTrace})
		publisher, err := kafka.NewPublisher(kafka.PublisherConfig{Connection: connection, DeliveryTimeout: 5 * time.Second}, watermill.NewSlogLogger(slog.New(handler)))
		require.NoError(t, err)
		msg := event.New("x", []byte("{}"))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		msg.SetContext(ctx)
		err = publisher.Publish(s.topic, msg)
		require.Error(t, err)
		require.NoError(t, ctx.Err(), "it does not wait for ever")
		require.ErrorContains(t, err, "SASL")
		require.NoError(t, publisher.Close())
		require.NotContains(t, err.Error()+log.String(), wrongSecret)
	})
}

func (s *secured) letsIn(t *testing.T, dsn string, settings map[string]string) {
	t.Helper()
	connection := s.connection(t, settings)
	publisher, err := kafka.NewPublisher(kafka.PublisherConfig{Connection: connection}, nil)
	require.NoError(t, err)
	defer publisher.Close()
	group := testkit.Group(t)
	sent := event.New("x", []byte("{}"))
	require.NoError(t, publisher.Publish(s.topic, sent))
	subscriber, err := kafka.NewSubscriber(kafka.SubscriberConfig{Connection: connection, ConsumerGroup: group}, nil)
	require.NoError(t, err)
	defer subscriber.Close()
	messages, err := subscriber.Subscribe(t.Context(), s.topic)
	require.NoError(t, err)
	awaitMessage(t, messages, sent.UUID)

	environment := append(kafkaSettings(settings), "MILLRACE_DATABASE_URL="+dsn)
	for _, args := range [][]string{
		{"doctor", "--topic", s.topic, "--json"}, {"lag", "--topic", s.topic, "--json"}, {"consume", "--topic", s.topic, "--max", "1"},
	} {
		done := run(t, command(t, millrace, environment, args...))
		require.Zero(t, done.code, "%v\n%s\n%s", args, done.stdout, done.stderr)
		require.NotContains(t, done.stdout+done.stderr, saslPassword)
	}
}

func awaitMessage(t *testing.T, messages <-chan *message.Message, id string) {
	t.Helper()
	late := time.After(time.Minute)
	for {
		select {
		case msg := <-messages:
			msg.Ack()
			if msg.Metadata[event.IDKey] == id {
				return
			}
		case <-late:
			require.FailNow(t, "it does not come")
		}
	}
}

// refuses checks that wrong settings fail quickly. The error must name the setting and reveal no secret.
func (s *secured) refuses(t *testing.T, dsn string) {
	t.Helper()
	_, port, err := net.SplitHostPort(s.Listener("ENCRYPTED"))
	require.NoError(t, err)
	foreign := s.write(t, "foreign.pem", s.other.issue(t, "client", false))
	for name, c := range map[string]struct {
		listener, mechanism string
		change              map[string]string
		says                string
	}{
		"another authority":         {"ENCRYPTED", "", map[string]string{"TLS_CA_FILE": s.path("other-ca.pem")}, "kafka.tls.ca_file"},
		"the system's authorities":  {"ENCRYPTED", "", map[string]string{"TLS_CA_FILE": ""}, "kafka.tls.ca_file"},
		"another host name":         {"ENCRYPTED", "", map[string]string{"BROKERS": "localhost:" + port}, "kafka.tls.server_name"},
		"another server name":       {"ENCRYPTED", "", map[string]string{"TLS_SERVER_NAME": "elsewhere.example"}, "kafka.tls.server_name"},
		"no TLS":                    {"ENCRYPTED", "", map[string]string{"TLS_ENABLED": "false", "TLS_CA_FILE": ""}, "kafka.tls.enabled"},
		"TLS with a plain listener": {"ENCRYPTED", "", map[string]string{"BROKERS": s.Brokers()[0]}, "kafka.tls.enabled"},
		"no certificate":            {"MUTUAL", "", map[string]string{"TLS_CERT_FILE": "", "TLS_KEY_FILE": ""}, "kafka.tls.cert_file"},
		"a foreign certificate":     {"MUTUAL", "", map[string]string{"TLS_CERT_FILE": foreign, "TLS_KEY_FILE": foreign}, "kafka.tls.cert_file"},
		"no login":                  {"LOGIN", "", nil, "kafka.sasl.mechanism"},
		"a login nobody asked for":  {"ENCRYPTED", kafka.SASLScramSHA512, nil, "kafka.sasl.mechanism"},
		"another user":              {"LOGIN", kafka.SASLScramSHA512, map[string]string{"SASL_USERNAME": "absent"}, "kafka.sasl.username"},
	} {
		t.Run(name, func(t *testing.T) {
			settings := s.settings(t, c.listener, c.mechanism)
			maps.Copy(settings, c.change)
			s.isRefused(t, dsn, settings, c.says)
		})
	}
	for _, mechanism := range []string{kafka.SASLPlain, kafka.SASLScramSHA256, kafka.SASLScramSHA512} {
		t.Run("another password with "+mechanism, func(t *testing.T) {
			settings := s.settings(t, "LOGIN", mechanism)
			settings["SASL_PASSWORD_FILE"] = s.write(t, "wrong", []byte(wrongSecret))
			s.isRefused(t, dsn, settings, "kafka.sasl.password")
		})
	}
}

func (s *secured) isRefused(t *testing.T, dsn string, settings map[string]string, says string) {
	t.Helper()
	environment := append(kafkaSettings(settings), "MILLRACE_DATABASE_URL="+dsn, "MILLRACE_LOG_LEVEL=trace")
	commands := [][]string{{"lag", "--json"}}
	if settings["SASL_PASSWORD_FILE"] != "" && settings["SASL_MECHANISM"] == kafka.SASLScramSHA512 || settings["TLS_CA_FILE"] == s.path("other-ca.pem") {
		commands = append(commands, []string{"doctor", "--json"}, []string{"consume", "--topic", s.topic, "--max", "1"}, []string{"run", "--listen", "127.0.0.1:0"})
	}
	for _, args := range commands {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute) // none of them waits for more than a few times 10 s
		cmd := command(t, millrace, environment, args...)
		stop := context.AfterFunc(ctx, func() { _ = cmd.Process.Kill() })
		done := run(t, cmd)
		stop()
		cancel()
		require.Equal(t, 2, done.code, "%v\n%s\n%s", args, done.stdout, done.stderr)
		require.Contains(t, done.stderr, says, "%v", args)
		for _, secret := range []string{saslPassword, wrongSecret, tokenHeader, "PRIVATE KEY"} {
			require.NotContains(t, done.stdout+done.stderr, secret, "%v", args)
		}
	}
}

// tokenHeader is {"alg":"none"}, with which every token of these tests begins.
const tokenHeader = "eyJhbGciOiJub25lIn0"

func bearerToken(scope string, lifetime time.Duration) string {
	claims := fmt.Appendf(nil, `{"sub":%q,"scope":%q,"exp":%d}`, saslUser, scope, time.Now().Add(lifetime).Unix())
	return tokenHeader + "." + base64.RawURLEncoding.EncodeToString(claims) + "."
}

// takesTokens tries each source of an OAUTHBEARER token, with right and wrong values.
func (s *secured) takesTokens(t *testing.T, dsn string) {
	t.Helper()
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if user, password, _ := r.BasicAuth(); user != saslUser || password != saslPassword {
			w.WriteHeader(http.StatusUnauthorized)
			_, _ = fmt.Fprintf(w, `{"error":"invalid_client","error_description":%q}`, wrongSecret)
			return
		}
		_, _ = fmt.Fprintf(w, `{"access_token":%q,"expires_in":3600}`, bearerToken(r.FormValue("scope"), time.Hour))
	}))
	defer provider.Close()
	with := func(pairs ...string) map[string]string {
		settings := s.settings(t, "LOGIN", "")
		settings["SASL_MECHANISM"] = kafka.SASLOAuthBearer
		for pair := range slices.Chunk(pairs, 2) {
			settings["SASL_"+pair[0]] = pair[1]
		}
		return settings
	}
	client := func(secret, scope string) map[string]string {
		return with("TOKEN_URL", provider.URL, "USERNAME", saslUser, "PASSWORD", secret, "SCOPE", scope)
	}
	file := s.write(t, "token", []byte(bearerToken("kafka", time.Hour)+"\n"))
	s.letsIn(t, dsn, with("PASSWORD_FILE", file, "EXTENSIONS", "logicalCluster=lkc-1"))
	s.letsIn(t, dsn, with("COMMAND", "cat "+file))
	s.letsIn(t, dsn, client(saslPassword, "kafka"))

	s.isRefused(t, dsn, with("PASSWORD", bearerToken("kafka", -time.Hour)), "kafka.sasl.password: the broker does not accept these credentials for OAUTHBEARER")
	s.isRefused(t, dsn, client(saslPassword, "mail"), "kafka.sasl.scope")
	s.isRefused(t, dsn, client(wrongSecret, "kafka"), "invalid_client")
	s.isRefused(t, dsn, with("COMMAND", s.path("absent")), "kafka.sasl.command")
	s.isRefused(t, dsn, with("MECHANISM", kafka.SASLAWSMSKIAM, "USERNAME", "AKIDEXAMPLE", "PASSWORD", wrongSecret), "does not offer AWS_MSK_IAM")

	db, own := testkit.MigratedDatabase(t)
	topic, environment := testkit.TopicOn(t, s.Brokers(), 1), append(kafkaSettings(client(saslPassword, "kafka")), "MILLRACE_DATABASE_URL="+own)
	commit(t, db, topic, "a")
	r := startRelayWith(t, environment)
	r.says("ok") // readiness and metrics share a client of their own
	testkit.Eventually(t, func() bool { return len(testkit.ReadTopicOn(t, s.Brokers(), topic)) == 1 }, time.Minute, 100*time.Millisecond)
	r.stop(syscall.SIGTERM, 0)
	done := run(t, command(t, millrace, environment, "reconcile", "run"))
	require.Zero(t, done.code, "%s\n%s", done.stdout, done.stderr)
	s.renewsTokens(t, s.connection(t, with()))
}

// renewsTokens relies on the broker, which demands another login on each connection every three seconds.
func (s *secured) renewsTokens(t *testing.T, connection kafka.Connection) {
	t.Helper()
	var expired atomic.Bool
	connection.ReadPassword = func(context.Context) (string, error) {
		if expired.Load() {
			return bearerToken("kafka", -time.Hour), nil
		}
		return bearerToken("kafka", time.Hour), nil
	}
	publisher, err := kafka.NewPublisher(kafka.PublisherConfig{Connection: connection, DeliveryTimeout: 10 * time.Second}, nil)
	require.NoError(t, err)
	defer publisher.Close()
	require.NoError(t, publisher.Publish(s.topic, event.New("x", nil)))
	expired.Store(true)
	testkit.Eventually(t, func() bool {
		err = publisher.Publish(s.topic, event.New("x", nil))
		return err != nil
	}, time.Minute, 200*time.Millisecond)
	require.ErrorContains(t, err, "invalid_token")
	require.False(t, event.IsPermanent(err), "a relay would quarantine the event")
	expired.Store(false)
	require.NoError(t, publisher.Publish(s.topic, event.New("x", nil)))
}

// authority issues certificates.
type authority struct {
	certificate *x509.Certificate
	key         *ecdsa.PrivateKey
	pem         []byte
}

func newAuthority(t *testing.T, name string) *authority {
	t.Helper()
	template := certificate(name)
	template.IsCA, template.BasicConstraintsValid, template.KeyUsage = true, true, x509.KeyUsageCertSign
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	raw, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	require.NoError(t, err)
	issued, err := x509.ParseCertificate(raw)
	require.NoError(t, err)
	return &authority{issued, key, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: raw})}
}

// issue makes a key and the certificate of a client, or of the broker at 127.0.0.1.
func (a *authority) issue(t *testing.T, name string, broker bool) []byte {
	t.Helper()
	template := certificate(name)
	template.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	if broker {
		template.ExtKeyUsage = append(template.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
		template.IPAddresses = []net.IP{net.IPv4(127, 0, 0, 1)}
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	raw, err := x509.CreateCertificate(rand.Reader, template, a.certificate, key.Public(), a.key)
	require.NoError(t, err)
	encoded, err := x509.MarshalPKCS8PrivateKey(key)
	require.NoError(t, err)
	var both strings.Builder
	require.NoError(t, pem.Encode(&both, &pem.Block{Type: "PRIVATE KEY", Bytes: encoded}))
	require.NoError(t, pem.Encode(&both, &pem.Block{Type: "CERTIFICATE", Bytes: raw}))
	return []byte(both.String())
}

func certificate(name string) *x509.Certificate {
	return &x509.Certificate{
		SerialNumber: big.NewInt(time.Now().UnixNano()), Subject: pkix.Name{CommonName: name},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), KeyUsage: x509.KeyUsageDigitalSignature,
	}
}
