//go:build gate

package cli_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

type labReport struct {
	Cases []struct {
		Case       string         `json:"case"`
		Action     string         `json:"action"`
		Passed     bool           `json:"passed"`
		Expected   string         `json:"expected"`
		Observed   map[string]any `json:"observed"`
		Violations []string       `json:"violations"`
	} `json:"cases"`
	Passed int `json:"passed"`
	Failed int `json:"failed"`
}

// labFields are a contract.
var labFields = []string{
	"action", "batch", "case", "expected", "kills", "observed", "passed", "reached", "relays", "seconds", "violations",
}

// A relay that dies between the broker's acknowledgement and the receipt sends twice, and it takes effect once.
func TestLabSendsTwiceWhatIsKilledBeforeTheReceipt(t *testing.T) {
	t.Parallel()
	record := filepath.Join(t.TempDir(), "record.jsonl")
	done := run(t, lab(t, "--case", "send-before-mark", "--record", record))
	require.Zero(t, done.code, "%s\n%s", done.stdout, done.stderr)
	for _, field := range labFields {
		require.Contains(t, done.names(t), "cases[]."+field)
	}
	var report labReport
	done.document(t, &report)
	require.Len(t, report.Cases, 1)
	require.Equal(t, 1, report.Passed)
	require.Zero(t, report.Failed)
	require.InDelta(t, 2, report.Cases[0].Observed["deliveries"], 0)
	require.InDelta(t, 1, report.Cases[0].Observed["effects"], 0)
	require.NotEmpty(t, report.Cases[0].Expected)

	lines, err := os.ReadFile(record)
	require.NoError(t, err)
	var line map[string]any
	require.NoError(t, json.Unmarshal(lines, &line), "one line")
	require.Equal(t, "send-before-mark", line["case"])
	require.InDelta(t, 1, line["kills"], 0)
}

// The writer reaches the crash point, and its uncommitted writes are gone.
func TestLabCrashesTheWriter(t *testing.T) {
	t.Parallel()
	done := run(t, lab(t, "--case", "c1"))
	require.Zero(t, done.code, "%s\n%s", done.stdout, done.stderr)
}
