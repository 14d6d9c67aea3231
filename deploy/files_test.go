package deploy_test

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/grafana/grafana-foundation-sdk/go/cog"
	"github.com/grafana/grafana-foundation-sdk/go/dashboard"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery/dns"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v4"
)

const (
	composeFile = "../docker-compose.yml"
	consoleUnit = "systemd/millrace@console.service.d/password.conf"
)

func read(t *testing.T, file string) string {
	t.Helper()
	content, err := os.ReadFile(file)
	require.NoError(t, err)
	return string(content)
}

func glob(t *testing.T, pattern string) []string {
	t.Helper()
	files, err := filepath.Glob(pattern)
	require.NoError(t, err)
	require.NotEmpty(t, files, pattern)
	return files
}

// node is a value in a YAML or JSON document.
type node struct{ value any }

func parse(t *testing.T, document string) (n node) {
	t.Helper()
	require.NoError(t, yaml.Unmarshal([]byte(document), &n.value))
	return n
}

// at follows keys that are separated by dots. A missing key gives an empty node.
func (n node) at(keys string) node {
	for key := range strings.SplitSeq(keys, ".") {
		n = node{n.fields()[key]}
	}
	return n
}

func (n node) fields() map[string]any {
	fields, _ := n.value.(map[string]any)
	return fields
}

func (n node) items() (items []node) {
	list, _ := n.value.([]any)
	for _, value := range list {
		items = append(items, node{value})
	}
	return items
}

func (n node) String() string { return fmt.Sprint(n.value) }

// manifests returns the objects of the base by "kind/name".
func manifests(t *testing.T) map[string]node {
	t.Helper()
	resources := parse(t, read(t, "kubernetes/base/kustomization.yaml")).at("resources").items()
	require.Len(t, glob(t, "kubernetes/base/*"), len(resources)+1, "kustomization.yaml lists every file")
	objects := map[string]node{}
	for _, file := range resources {
		for document := range strings.SplitSeq(read(t, "kubernetes/base/"+file.String()), "\n---\n") {
			object := parse(t, document)
			objects[fmt.Sprint(object.at("kind"), "/", object.at("metadata.name"))] = object
		}
	}
	return objects
}

// A schema cannot see a selector that selects nothing.
func TestSelectorsAndAutoscalersFindTheirPods(t *testing.T) {
	objects := manifests(t)
	for name, object := range objects {
		pods := objects["Deployment/"+path.Base(name)].at("spec.template.metadata.labels").value
		switch path.Dir(name) {
		case "Deployment", "PodDisruptionBudget":
			require.NotEmpty(t, pods, name)
			require.Equal(t, pods, object.at("spec.selector.matchLabels").value, name)
			require.Subset(t, pods, objects["Service/millrace-metrics"].at("spec.selector").value, name)
		case "HorizontalPodAutoscaler":
			target := "Deployment/" + object.at("spec.scaleTargetRef.name").String()
			require.Contains(t, objects, target)
			require.Nil(t, objects[target].at("spec.replicas").value, "each apply would undo the scaling of %s", target)
		}
	}
}

// Go does not know a container's limit, and lets its heap grow to twice the memory in use.
func TestGoCollectsGarbageBeforeAContainerReachesItsLimit(t *testing.T) {
	mebibytes := func(size node, unit string) int {
		n, err := strconv.Atoi(strings.TrimSuffix(size.String(), unit))
		require.NoError(t, err)
		return n
	}
	containers := 0
	for name, object := range manifests(t) {
		for _, container := range object.at("spec.template.spec.containers").items() {
			containers++
			environment := map[string]node{}
			for _, variable := range container.at("env").items() {
				environment[variable.at("name").String()] = variable.at("value")
			}
			require.Contains(t, environment, "GOMEMLIMIT", name)
			limit := mebibytes(container.at("resources.limits.memory"), "Mi")
			require.LessOrEqual(t, mebibytes(environment["GOMEMLIMIT"], "MiB"), limit*8/10, name)
		}
	}
	require.Positive(t, containers)
}

// Grafana generates the types of its SDK from the schema of dashboards.
func TestDashboardsFitGrafanasSchemaAndEveryPanelGivesAdvice(t *testing.T) {
	for _, file := range glob(t, "grafana/dashboards/*") {
		text := read(t, file)
		var d dashboard.Dashboard
		// The strict decoder returns an empty list of errors instead of nil, and then drops the panels.
		require.Empty(t, []*cog.BuildError(cog.MakeBuildErrors(file, new(dashboard.Dashboard).UnmarshalJSONStrict([]byte(text)))))
		require.NoError(t, json.Unmarshal([]byte(text), &d), file)
		require.NoError(t, d.Validate(), file)
		misspelt := strings.ReplaceAll(text, `"fieldConfig"`, `"fieldsConfig"`)
		require.ErrorContains(t, new(dashboard.Dashboard).UnmarshalJSONStrict([]byte(misspelt)), "fieldsConfig")
		for _, panel := range parse(t, text).at("panels").items() {
			if panel.at("type").value != "row" {
				require.NotEmpty(t, panel.at("description").value, panel.at("title"))
				require.NotEmpty(t, panel.at("targets").value, panel.at("title"))
			}
		}
	}
}

func TestComposeConnectsItsServicesAndPublishesOnlyOnLoopback(t *testing.T) {
	services := parse(t, read(t, composeFile)).at("services")
	mounted := map[string]string{}
	for name := range services.fields() {
		for _, port := range services.at(name + ".ports").items() {
			require.Regexp(t, `^127\.0\.0\.1:`, port.value, name)
		}
		for _, volume := range services.at(name + ".volumes").items() {
			if parts := strings.Split(volume.String(), ":"); strings.HasPrefix(parts[0], "./") {
				mounted[parts[1]] = "../" + parts[0]
				require.DirExists(t, mounted[parts[1]])
			}
		}
	}

	prometheus, err := config.LoadFile(mounted["/etc/prometheus"]+"/prometheus.yml", false, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	require.FileExists(t, prometheus.RuleFiles[0])
	scraped := prometheus.ScrapeConfigs[0].ServiceDiscoveryConfigs[0].(*dns.SDConfig)
	require.ElementsMatch(t, []string{"relay", "background", "console", "example"}, scraped.Names)
	for _, name := range scraped.Names {
		environment := services.at(name + ".environment").fields()
		require.Contains(t, []any{environment["LISTEN"], environment["MILLRACE_LISTEN"]}, fmt.Sprint(":", scraped.Port), name)
	}

	provider := parse(t, read(t, mounted["/etc/grafana/provisioning/dashboards"]+"/millrace.yml")).at("providers").items()[0]
	home := services.at("grafana.environment.GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH").String()
	require.Equal(t, path.Dir(home), provider.at("options.path").value)
	require.FileExists(t, path.Join(mounted[path.Dir(home)], path.Base(home)))
}

func TestEveryDeploymentHasAConsoleWithAPassword(t *testing.T) {
	require.NotEmpty(t, parse(t, read(t, composeFile)).at("services.console.environment.MILLRACE_CONSOLE_PASSWORD").value)
	container := manifests(t)["Deployment/millrace-console"].at("spec.template.spec.containers").items()[0]
	require.Contains(t, container.at("env").String(), "MILLRACE_CONSOLE_PASSWORD_FILE")
	require.Contains(t, read(t, consoleUnit), "\nEnvironment=MILLRACE_CONSOLE_PASSWORD_FILE=%d/console-password\n")
}

func TestSystemdDoesNotRestartAnInvalidConfiguration(t *testing.T) {
	require.Regexp(t, `(?m)^RestartPreventExitStatus=2\b`, read(t, "systemd/millrace@.service"))
}
