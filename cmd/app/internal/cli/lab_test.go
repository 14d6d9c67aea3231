package cli_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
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

func lab(t *testing.T, args ...string) *exec.Cmd {
	t.Helper()
	environment := append(kafkaEnvironment(t), "MILLRACE_DATABASE_URL="+testkit.DSN(t))
	return command(t, millrace, environment, append([]string{"lab", "--json", "--state-dir", t.TempDir()}, args...)...)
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

// Wrong flags are reported before any service starts.
func TestLabNamesWrongFlags(t *testing.T) {
	t.Parallel()
	for flags, message := range map[string]string{
		"--case c99":                           "--case",
		"--kills -1":                           "--kills",
		"--stride 0":                           "--stride",
		"--stride 3":                           "--stride",
		"--shards 0":                           "--shards",
		"--shards 1025":                        "--shards",
		"--parallel 0":                         "--parallel",
		"--case boundaries --matrix":           "--matrix",
		"--case boundaries --kills 3":          "--kills",
		"--record /absent/of/course --case c0": "--record",
		"--kafka none":                         "--kafka",
	} {
		done := run(t, command(t, millrace, nil, append([]string{"lab", "--state-dir", t.TempDir()}, strings.Fields(flags)...)...))
		require.Equal(t, 2, done.code, "%s: %s", flags, done.stderr)
		require.Contains(t, done.stderr, message, flags)
		require.NotContains(t, done.stderr, "PostgreSQL:", flags)
	}
}

const recorded = `{"at":"2026-01-02T03:04:05Z","commit":"c0ffee","kafka":"real","seed":1,"case":"c4","action":"kill","passed":true,"reached":true,"kills":1,"violations":[]}
{"at":"2026-01-02T03:05:05Z","commit":"c0ffee","kafka":"real","seed":2,"case":"kills","action":"kill","passed":true,"reached":true,"kills":99,"violations":[]}
{"bug":"no inbox","scenario":"lab","seed":1,"caught":true,"faults":3}
{"bug":"no inbox","scenario":"lab","seed":2,"caught":true,"faults":9}
{"bug":"no inbox","scenario":"lab","seed":3,"caught":true,"faults":4}
`

func labSum(t *testing.T, args ...string) result {
	t.Helper()
	return run(t, command(t, millrace, nil, append([]string{"lab", "report"}, args...)...))
}

// The report adds up several files. N kills without a violation give an upper bound of 3/N.
func TestLabReportAddsUp(t *testing.T) {
	t.Parallel()
	done := labSum(t, "--json", "--from", savedFile(t, recorded), "--from", savedFile(t, recorded))
	require.Zero(t, done.code, done.stderr)
	var sum struct {
		Cases, Kills, Violations int
		Bound                    float64
		Services                 []struct{ Seeds []int }
		Points                   []struct {
			Case  string
			Kills int
		}
		Planted []struct {
			Median float64
			Caught []int
		}
	}
	done.document(t, &sum)
	require.Equal(t, 4, sum.Cases)
	require.Equal(t, 200, sum.Kills)
	require.InDelta(t, 0.015, sum.Bound, 1e-9)
	require.Len(t, sum.Services, 1)
	require.Equal(t, []int{1, 2}, sum.Services[0].Seeds)
	require.Len(t, sum.Points, 2)
	require.Equal(t, 2, sum.Points[0].Kills)
	require.Len(t, sum.Planted[0].Caught, 6)
	require.InDelta(t, 4, sum.Planted[0].Median, 0)
}

// A violation, a point that was not reached and a bug that got through are not summed up as a success, and there is no bound then.
func TestLabReportHidesNoFailure(t *testing.T) {
	t.Parallel()
	for _, line := range []string{
		`{"case":"c4","action":"kill","passed":false,"reached":true,"kills":5,"violations":["lost"]}`,
		`{"case":"c4","action":"kill","passed":false,"reached":false,"kills":0,"violations":["not reached"]}`,
		`{"bug":"no fence","caught":false,"faults":20}`,
	} {
		done := labSum(t, "--from", savedFile(t, recorded+line+"\n"))
		require.Equal(t, 3, done.code, "%s\n%s", line, done.stdout)
	}
	require.Contains(t, labSum(t, "--from", savedFile(t, recorded+`{"case":"c4","passed":false,"kills":1,"violations":["lost"]}`)).stdout, "No bound")
}

func TestLabReportReadsNothingElse(t *testing.T) {
	t.Parallel()
	for _, args := range [][]string{
		{}, {"--from", "/absent"}, {"--from", savedFile(t, "no line of JSON\n")}, {"--from", savedFile(t, "{}\n")},
		{"--from", savedFile(t, recorded), "--markdown", savedFile(t, "no place for tables")},
	} {
		done := labSum(t, args...)
		require.Equal(t, 2, done.code, "%v: %s", args, done.stderr)
	}
}

func TestLabReportReplacesOnlyTheMarkedPartOfAPage(t *testing.T) {
	t.Parallel()
	page := savedFile(t, "before\n<!-- lab: begin -->\nstale\n<!-- lab: end -->\nafter\n")
	done := labSum(t, "--from", savedFile(t, recorded), "--markdown", page)
	require.Zero(t, done.code, done.stderr)
	written, err := os.ReadFile(page)
	require.NoError(t, err)
	require.Regexp(t, `(?s)^before\n<!-- lab: begin -->\n\| kafka .*\nAll: 2 cases, 100 kills, .*<!-- lab: end -->\nafter\n$`, string(written))
}

// After new records, the failure shows the rows and the bound that the page needs.
func TestEvidenceSaysWhatTheRecordsSay(t *testing.T) {
	t.Parallel()
	page := file(t, "docs/reference/evidence.md")
	command := regexp.MustCompile(`lab report --from (\S+)`).FindStringSubmatch(page)
	require.NotNil(t, command)
	done := labSum(t, "--json", "--from", strings.ReplaceAll(command[1], "docs/", "../../../../docs/"))
	require.Zero(t, done.code, done.stderr)
	var sum struct {
		Bound    float64
		Services []struct {
			Kafka, Postgres, Commit  string
			Cases, Kills, Violations int
		}
	}
	done.document(t, &sum)
	var want strings.Builder
	for _, s := range sum.Services {
		fmt.Fprintf(&want, "| %s | %s | %.12s | %d | %d | %d |\n", s.Kafka, s.Postgres, s.Commit, s.Cases, s.Kills, s.Violations)
	}
	fmt.Fprintf(&want, "\nWith 95 %% confidence, fewer than %.2f %% of kills", 100*sum.Bound)
	if !strings.Contains(page, "---|\n"+want.String()) {
		t.Errorf("the results in docs/reference/evidence.md must be:\n%s", &want)
	}
}
