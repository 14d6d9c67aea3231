//go:build gate

package deploy_test

import (
	"database/sql"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/service"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

const orders = "example.orders"

// privileges are those that docs/production/kubernetes.md names for each secret.
var privileges = map[string][]migrations.Purpose{
	"millrace-relay": {migrations.Relay}, "millrace-consumer": {migrations.Consumer, migrations.Writer},
	"millrace-console": {migrations.Operator},
	"millrace-replay":  {migrations.Operator}, "millrace-reconcile": {migrations.Reconcile}, "millrace-retention": {migrations.Retention},
}

// site is an empty database and a broker of one test.
type site struct {
	t     *testing.T
	db    *sql.DB
	dsn   string
	kafka *service.Kafka
}

func newSite(t *testing.T) site {
	t.Helper()
	db, dsn := testkit.Database(t)
	return site{t, db, dsn, testkit.StartKafkaAs(t, service.KafkaConfig{})}
}

func (s site) execute(statement string, args ...any) {
	s.t.Helper()
	testkit.Exec(s.t, s.db, statement, args...)
}

func (s site) write(id, topic string) {
	s.t.Helper()
	s.execute(`insert into millrace.outbox (event_id, topic, event_type, payload) values ($1, $2, 'order.placed', '{"cents":5}')`, id, topic)
}

func (s site) becomesTrue(query string) {
	s.t.Helper()
	require.Eventually(s.t, func() (holds bool) { return s.db.QueryRow(query).Scan(&holds) == nil && holds }, patience, tick, query)
}

// lockOut makes PostgreSQL unreachable for the role of a DSN.
func (s site) lockOut(dsn string) (letIn func()) {
	s.t.Helper()
	parsed, err := url.Parse(dsn)
	require.NoError(s.t, err)
	role := parsed.User.Username()
	s.execute("alter role " + role + " nologin")
	// The pools' sessions get their signals together, before the wait for each. Otherwise some would still answer after the first has ended.
	const pools = "from pg_stat_activity where usename = $1 and application_name <> 'millrace wake-up'"
	s.execute("select pg_terminate_backend(pid) "+pools, role)
	s.execute("select pg_terminate_backend(pid, 10000) "+pools, role)
	// The sessions for wake-ups end last. If its pool still answered, a process would log that it has lost only that connection.
	s.execute("select pg_terminate_backend(pid) from pg_stat_activity where usename = $1", role)
	return func() { s.execute("alter role " + role + " login") }
}

// pod is a process with the arguments, environment and secret of a manifest.
type pod struct {
	*process
	container node
	grace     time.Duration
	dsn       string
}

func (s site) pod(name string) pod {
	t := s.t
	t.Helper()
	spec := manifests(t)[name].at("spec.template.spec")
	p := pod{container: spec.at("containers").items()[0], grace: seconds(spec.at("terminationGracePeriodSeconds")), dsn: s.dsn}
	if secret := spec.at("volumes").items()[0].at("secret.secretName").String(); secret != "millrace-migrate" {
		p.dsn = testkit.As(t, s.dsn, privileges[secret]...)
	}
	secrets := t.TempDir()
	mode, set := spec.at("volumes").items()[0].at("secret.defaultMode").value.(int)
	if !set {
		mode = 0o644 // as in Kubernetes
	}
	for key, secret := range map[string]string{"database-url": p.dsn, "console-password": "example-password"} {
		require.NoError(t, os.WriteFile(secrets+"/"+key, []byte(secret+"\n"), os.FileMode(mode)))
	}
	local := strings.NewReplacer(p.container.at("volumeMounts").items()[0].at("mountPath").String(), secrets, "kafka:9092", s.kafka.Brokers()[0])

	var environment []string
	configMap, settings := parse(t, read(t, "kubernetes/base/kustomization.yaml")).at("configMapGenerator").items()[0], map[string]string{}
	for _, literal := range configMap.at("literals").items() {
		key, value, _ := strings.Cut(local.Replace(literal.String()), "=")
		settings[key] = value
		if from := p.container.at("envFrom").items(); from != nil && from[0].at("configMapRef.name") == configMap.at("name") {
			environment = append(environment, key+"="+value)
		}
	}
	for _, variable := range p.container.at("env").items() {
		value, shared := settings[variable.at("valueFrom.configMapKeyRef.key").String()]
		if !shared {
			value = local.Replace(variable.at("value").String())
		}
		environment = append(environment, fmt.Sprint(variable.at("name"), "=", value))
	}
	for _, port := range p.container.at("ports").items() {
		require.Contains(t, strings.Join(environment, " "), fmt.Sprint("LISTEN=:", port.at("containerPort")))
	}
	images := map[any]string{"millrace:local": "millrace", "millrace-example:local": "service"}
	p.process = start(t, images[p.container.at("image").value], p.container.at("args"), environment)
	return p
}

func seconds(n node) time.Duration {
	number, _ := n.value.(int)
	return time.Duration(number) * time.Second
}

// answers waits until a probe of the manifest gets the status within the probe's timeout.
func (p pod) answers(name string, want int) {
	p.t.Helper()
	probe := p.container.at(name)
	require.Equal(p.t, p.container.at("ports").items()[0].at("name"), probe.at("httpGet.port"))
	require.Eventually(p.t, func() bool {
		status, _, err := p.get(probe.at("httpGet.path").String(), max(time.Second, seconds(probe.at("timeoutSeconds"))))
		return err == nil && status == want
	}, patience, 20*time.Millisecond, "%s of %s is not %d", name, p.container.at("name"), want)
}

func TestPodsPassTheirProbesSurviveAnOutageAndStopWithinTheirGrace(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	testkit.MakeTopic(t, s.kafka.Brokers(), orders, 1)
	testkit.MakeTopic(t, s.kafka.Brokers(), "example.invoices", 1)
	s.pod("Job/millrace-migrate")
	var pods []pod
	for name := range manifests(t) {
		if !strings.HasPrefix(name, "Deployment/") {
			continue
		}
		p := s.pod(name)
		p.answers("startupProbe", http.StatusOK)
		p.answers("readinessProbe", http.StatusOK)
		letIn := s.lockOut(p.dsn)
		p.answers("readinessProbe", http.StatusServiceUnavailable)
		p.answers("livenessProbe", http.StatusOK)
		letIn()
		p.answers("readinessProbe", http.StatusOK)
		pods = append(pods, p)
	}
	require.Len(t, pods, len(privileges))
	s.write("first", orders)
	s.becomesTrue("select count(*) = 1 from millrace.outbox_status where topic = 'example.invoices' and state = 'sent'")

	for _, p := range pods {
		require.Zero(t, p.terminate(p.grace))
		require.NotContains(t, read(t, p.log), "permission denied")
		require.NotContains(t, read(t, p.log), "can read the secret")
		require.Contains(t, read(t, "systemd/millrace@.service"), fmt.Sprint("\nTimeoutStopSec=", p.grace.Seconds(), "\n"))
		require.Contains(t, read(t, composeFile), "stop_grace_period: "+p.grace.String())
	}
	s.becomesTrue("select count(relay_id) = 0 from millrace.outbox_shard")
}
