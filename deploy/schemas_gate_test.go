//go:build gate

package deploy_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/stretchr/testify/require"
)

// published reads a JSON file of a Go module. The module is only downloaded: it is neither built nor a dependency.
func published(t *testing.T, module, sum, file string) (schema node) {
	t.Helper()
	download := exec.Command("go", "mod", "download", "-json", module)
	download.Dir = t.TempDir()
	out, err := download.Output()
	require.NoError(t, err, "%s", out)
	var found struct{ Dir, Sum string }
	require.NoError(t, json.Unmarshal(out, &found))
	require.Equal(t, sum, found.Sum)
	require.NoError(t, json.Unmarshal([]byte(read(t, filepath.Join(found.Dir, file))), &schema.value))
	return schema
}

// mistake replaces a text in a file. The complaint about it must contain named.
type mistake struct{ right, wrong, named string }

func (m mistake) in(text string) string { return strings.Replace(text, m.right, m.wrong, 1) }

func TestManifestsFitThePublishedSchemaAndWrongOnesDoNot(t *testing.T) {
	definitions := published(t, "k8s.io/kubernetes@v1.37.1", "h1:LTUzSbp9n0W7649oVKBYfC48zcoD3vCk++1PZQn28q8=",
		"api/openapi-spec/swagger.json").at("definitions")
	kinds := map[string]string{}
	for name, value := range definitions.fields() {
		// The API server also refuses unknown fields and accepts both forms of a port. OpenAPI 2 says neither.
		definition := node{value}
		if fields := definition.fields(); fields["properties"] != nil {
			fields["additionalProperties"] = false
		} else if fields["format"] == "int-or-string" {
			fields["type"] = []any{"integer", "string"}
		}
		for _, kind := range definition.at("x-kubernetes-group-version-kind").items() {
			kinds[path.Join(kind.at("group").String(), kind.at("version").String(), kind.at("kind").String())] = name
		}
	}
	compiler := jsonschema.NewCompiler()
	compiler.DefaultDraft(jsonschema.Draft4)
	require.NoError(t, compiler.AddResource("kubernetes.json", map[string]any{"definitions": definitions.value}))
	validate := func(object node) error {
		kind := fmt.Sprint(object.at("apiVersion"), "/", object.at("kind"))
		if kinds[kind] == "" {
			return fmt.Errorf("unknown kind %s", kind)
		}
		return compiler.MustCompile("kubernetes.json#/definitions/" + kinds[kind]).Validate(object.value)
	}

	for name, object := range manifests(t) {
		require.NoError(t, validate(object), name)
	}
	for _, m := range []mistake{
		{"livenessProbe", "livelinessProbe", "livelinessProbe"},
		{"Seconds: 45", "Seconds: 45s", "want integer"},
		{"/readyz, port: metrics", "/readyz", "missing property 'port'"},
		{"apps/v1", "apps/v1beta1", "unknown kind"},
	} {
		require.ErrorContains(t, validate(parse(t, m.in(read(t, "kubernetes/base/relay.yaml")))), m.named)
	}
}

func TestComposeFitsThePublishedSchemaAndAWrongFileDoesNot(t *testing.T) {
	compiler := jsonschema.NewCompiler()
	require.NoError(t, compiler.AddResource("compose.json", published(t, "github.com/compose-spec/compose-go/v2@v2.9.0",
		"h1:UHSv/QHlo6QJtrT4igF1rdORgIUhDo1gWuyJUoiNNIM=", "schema/compose-spec.json").value))
	schema, text := compiler.MustCompile("compose.json"), read(t, composeFile)
	require.NoError(t, schema.Validate(parse(t, text).value))
	for _, m := range []mistake{{"stop_grace_period", "grace_period", "grace_period"}, {"service_healthy", "healthy", "condition"}} {
		require.ErrorContains(t, schema.Validate(parse(t, m.in(text)).value), m.named)
	}
}

func TestSystemdAcceptsTheUnitsAndNotWrongOnes(t *testing.T) {
	for _, unit := range glob(t, "systemd/*.service") {
		// systemd-analyze only warns of most mistakes and exits with 0, so its output decides.
		verify := func(text string) string {
			file := filepath.Join(t.TempDir(), strings.Replace(filepath.Base(unit), "@", "@relay", 1))
			require.NoError(t, os.WriteFile(file, []byte(strings.ReplaceAll(text, "/usr/local/bin/millrace", program(t, "millrace"))), 0o644))
			out, err := exec.Command("systemd-analyze", "verify", "--recursive-errors=no", file).CombinedOutput()
			if err != nil {
				return fmt.Sprint(string(out), err)
			}
			return string(out)
		}
		require.Empty(t, verify(read(t, unit)))
		require.Empty(t, verify(read(t, unit)+read(t, consoleUnit)))
		for _, m := range []mistake{{"LoadCredential", "LoadSecret", "LoadSecret"}, {"ProtectHome=yes", "ProtectHome=please", "please"}} {
			require.Contains(t, verify(m.in(read(t, unit))), m.named)
		}
	}
}
