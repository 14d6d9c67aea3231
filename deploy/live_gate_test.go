//go:build gate

package deploy_test

import (
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/textparse"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/promqltest"
	"github.com/prometheus/prometheus/util/teststorage"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

// live runs the programs of docker-compose.yml, and scrapes them into Prometheus' storage while a test waits.
type live struct {
	site
	storage   *teststorage.TestStorage
	engine    *promql.Engine
	client    *kgo.Client
	processes []*process
	scrapes   []time.Time
}

func newLive(t *testing.T) *live {
	t.Helper()
	// With this lookback, a query sees one scrape only.
	l := &live{site: newSite(t), storage: teststorage.New(t), engine: promqltest.NewTestEngine(t, false, tick/2, 10_000_000)}
	l.client = testkit.ClientOn(t, l.kafka.Brokers())
	require.NoError(t, migrations.Up(t.Context(), l.db, migrations.Config{Shards: testkit.ManyShards}))
	l.up("migrate")
	return l
}

// up starts a service of docker-compose.yml, with shorter intervals.
func (l *live) up(name string, settings ...string) *process {
	l.t.Helper()
	service := parse(l.t, read(l.t, composeFile)).at("services." + name)
	var environment []string
	for key, value := range service.at("environment").fields() {
		if strings.HasSuffix(key, "DATABASE_URL") {
			value = l.dsn
		} else if strings.HasSuffix(key, "KAFKA_BROKERS") {
			value = l.kafka.Brokers()[0]
		}
		environment = append(environment, fmt.Sprint(key, "=", value))
	}
	environment = append(environment, "MILLRACE_RECONCILE_INTERVAL=2s", "MILLRACE_RETENTION_INTERVAL=1s")
	binary := "millrace"
	if service.at("build.target").value == "example" {
		binary = "service"
	}
	p := start(l.t, binary, service.at("command"), append(environment, settings...))
	l.processes = append(l.processes, p)
	return p
}

func (l *live) operate(args ...string) {
	l.t.Helper()
	cmd := exec.Command(program(l.t, "millrace"), append(args, "--reason", "test", "--actor", "test")...)
	cmd.Env = []string{"MILLRACE_DATABASE_URL=" + l.dsn}
	out, err := cmd.CombinedOutput()
	require.NoError(l.t, err, "%s", out)
}

func (l *live) scrape() time.Time {
	l.t.Helper()
	now, appender := time.Now(), l.storage.Appender(l.t.Context())
	for _, p := range l.processes {
		if !p.runs() {
			continue
		}
		status, body, err := p.get("/metrics", patience)
		require.NoError(l.t, err)
		require.Equal(l.t, http.StatusOK, status, "%s", body)
		lines := textparse.NewPromParser(body, labels.NewSymbolTable(), false)
		for entry, err := lines.Next(); !errors.Is(err, io.EOF); entry, err = lines.Next() {
			require.NoError(l.t, err)
			if entry == textparse.EntrySeries {
				var name labels.Labels
				lines.Labels(&name)
				_, _, value := lines.Series()
				_, err := appender.Append(0, labels.NewBuilder(name).Set("job", "millrace").Set("instance", p.address).Labels(), now.UnixMilli(), value)
				require.NoError(l.t, err)
			}
		}
	}
	require.NoError(l.t, appender.Commit())
	l.scrapes = append(l.scrapes, now)
	return now
}

// gives reports whether the expression has a number at that time, in a series with all the wanted labels.
func (l *live) gives(expression string, at time.Time, wanted ...string) bool {
	l.t.Helper()
	query, err := l.engine.NewInstantQuery(l.t.Context(), l.storage, nil, expression, at)
	require.NoError(l.t, err, expression)
	defer query.Close()
	vector, err := query.Exec(l.t.Context()).Vector()
	require.NoError(l.t, err, expression)
	return slices.ContainsFunc(vector, func(s promql.Sample) bool {
		return !math.IsNaN(s.F) && s.Metric.MatchLabels(true, wanted...).Len() == len(wanted)
	})
}

func (l *live) ever(expression string, wanted ...string) bool {
	l.t.Helper()
	return slices.ContainsFunc(l.scrapes, func(at time.Time) bool { return l.gives(expression, at, wanted...) })
}

// await scrapes until each expression has had a result.
func (l *live) await(expressions ...string) {
	l.t.Helper()
	for began := time.Now(); len(expressions) > 0; <-time.After(tick) {
		require.Less(l.t, time.Since(began), patience, "no result: %q", expressions)
		at := l.scrape()
		expressions = slices.DeleteFunc(expressions, func(e string) bool { return l.gives(e, at) })
	}
}

// ordinaryDay starts all services and adds a held topic, duplicates, findings and old rows. Their panels are empty otherwise.
func (l *live) ordinaryDay(relaySettings ...string) (relay, example *process) {
	l.t.Helper()
	for _, topic := range []string{"history", "paused"} {
		l.write(topic, topic)
	}
	l.execute("update millrace.outbox set created_at = now() - interval '30 days'")
	l.execute("insert into millrace.audit (at, actor, action, subject, reason) values (now() - interval '2 years', 'test', 'test', 'test', 'test')")
	l.operate("outbox", "pause", "--topic", "paused")
	relay, example = l.up("relay", relaySettings...), l.up("example")
	l.await("millrace_consumer_applied_total > 20", "millrace_outbox_topic_held_seconds")
	l.up("background")
	l.await("millrace_ledger_balanced == 1")
	for _, record := range testkit.ReadTopicOn(l.t, l.kafka.Brokers(), orders)[:3] {
		same := &kgo.Record{Topic: orders, Key: record.Key, Headers: record.Headers, Value: record.Value}
		changed := &kgo.Record{Topic: orders, Key: record.Key, Headers: record.Headers, Value: []byte("{}")}
		require.NoError(l.t, l.client.ProduceSync(l.t.Context(), same, changed).FirstErr())
	}
	l.await("millrace_ledger_balanced == 0", "rate(millrace_consumer_duplicates_total[1m])", "rate(millrace_consumer_retries_total[1m])",
		`millrace_inbox_events{state="dead"} > 0`, "rate(millrace_retention_deleted_total[1m])", "millrace_retention_kept",
		"millrace_retention_last_success_timestamp_seconds > 0")
	return relay, example
}

// query is an expression of a dashboard, with the labels that Grafana reads from its result.
type query struct {
	expression string
	labels     []string
}

// queries returns the queries of all panels and variables. Only a variable that its dashboard declares gets a value.
func queries(t *testing.T) (all []query) {
	t.Helper()
	for _, file := range glob(t, "grafana/dashboards/*") {
		dashboard, values := parse(t, read(t, file)), []string{"$__rate_interval", "1m"}
		add := func(expression string, wanted ...string) {
			all = append(all, query{strings.NewReplacer(values...).Replace(expression), wanted})
		}
		for _, variable := range dashboard.at("templating.list").items() {
			name := variable.at("name").String()
			if selector, ok := strings.CutPrefix(variable.at("query").String(), "label_values("); ok {
				add(strings.TrimSuffix(selector, ", "+name+")"), name)
				values = append(values, "$"+name, map[string]string{"job": "millrace", "consumer": "billing"}[name])
			}
		}
		for _, panel := range dashboard.at("panels").items() {
			for _, target := range panel.at("targets").items() {
				var legend []string
				for _, part := range strings.Split(target.at("legendFormat").String(), "{{")[1:] {
					legend = append(legend, strings.Split(part, "}}")[0])
				}
				add(target.at("expr").String(), legend...)
			}
		}
	}
	return all
}

func TestEveryPanelAndAutoscalerHasDataInALiveRun(t *testing.T) {
	t.Parallel()
	l := newLive(t)
	l.ordinaryDay()
	all := queries(t)
	for _, q := range all {
		assert.True(t, l.ever(q.expression, q.labels...), "no data with the labels %v: %s", q.labels, q.expression)
	}
	t.Log(len(all), "expressions")
	require.False(t, l.ever("sum(rate(millrace_relay_send_total[1m]))"), "a misspelt metric")
	require.False(t, l.ever("sum(millrace_consumer_lag)", "consumer"), "a legend whose label was summed away")

	rule := parse(t, read(t, "kubernetes/prometheus-adapter.yaml")).at("externalRules").items()[0]
	for _, name := range []string{"relay", "consumer"} {
		metric := manifests(t)["HorizontalPodAutoscaler/millrace-"+name].at("spec.metrics").items()[0].at("external.metric")
		require.Contains(t, rule.at("seriesQuery").value, metric.at("name").value)
		var matchers []string
		for label, value := range metric.at("selector.matchLabels").fields() {
			matchers = append(matchers, fmt.Sprintf("%s=%q", label, value))
		}
		filled := strings.NewReplacer("<<.Series>>", metric.at("name").String(), "<<.LabelMatchers>>", strings.Join(matchers, ","))
		l.await("count(" + filled.Replace(rule.at("metricsQuery").String()) + " > 0) == 1")
	}
}
