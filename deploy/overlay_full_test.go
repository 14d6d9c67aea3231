//go:build full

package deploy_test

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const kustomize = "sigs.k8s.io/kustomize/kustomize/v5@v5.8.1"

func TestTheOverlayForPostgresReplacesOnlyTheBroker(t *testing.T) {
	t.Parallel()
	render := exec.Command("go", "run", kustomize, "build", "kubernetes/postgres")
	render.Stderr = t.Output()
	out, err := render.Output()
	require.NoError(t, err)
	require.NotContains(t, string(out), "KAFKA", "the command refuses two brokers, and Kubernetes starts no pod that names a missing key")
	require.Contains(t, strings.Join(strings.Fields(string(out)), " "), "name: BROKER value: postgres")

	want := []string{"MILLRACE_BROKER=postgres"}
	for _, literal := range parse(t, read(t, "kubernetes/base/kustomization.yaml")).at("configMapGenerator").items()[0].at("literals").items() {
		if !strings.Contains(literal.String(), "KAFKA") {
			want = append(want, literal.String())
		}
	}
	var settings []string
	documents := strings.Split(string(out), "\n---\n")
	for _, document := range documents {
		for key, value := range parse(t, document).at("data").fields() {
			settings = append(settings, fmt.Sprint(key, "=", value))
		}
	}
	require.ElementsMatch(t, want, settings)
	require.Len(t, documents, len(manifests(t))+1, "the base's objects and the ConfigMap")
}
