package cli_test

import (
	"fmt"
	"math"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func lab(t *testing.T, args ...string) *exec.Cmd {
	t.Helper()
	environment := append(kafkaEnvironment(t), "MILLRACE_DATABASE_URL="+testkit.DSN(t))
	return command(t, millrace, environment, append([]string{"lab", "--json", "--state-dir", t.TempDir()}, args...)...)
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
	fmt.Fprintf(&want, "\nWith 95 %% confidence, fewer than %.2f %% of kills", math.Ceil(1e4*sum.Bound)/100)
	if !strings.Contains(page, "---|\n"+want.String()) {
		t.Errorf("the results in docs/reference/evidence.md must be:\n%s", &want)
	}
}
