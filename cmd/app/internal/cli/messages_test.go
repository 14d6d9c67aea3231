package cli_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// No server listens at this address. So a command that reports a wrong flag has not tried to connect.
const nobodyThere = "MILLRACE_DATABASE_URL=postgres://nobody@127.0.0.1:1/none"

// An unset shell variable, such as "$TOPIC", gives an empty flag. That must not select all events.
func TestAFlagThatIsThereWithoutAValuePicksNothing(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		flag string
		args []string
	}{
		{"--topic", []string{"outbox", "discard", "--yes", "--topic", ""}},
		{"--state", []string{"outbox", "skip", "--yes", "--state", ""}},
		{"--older-than", []string{"outbox", "discard", "--yes", "--older-than", "0s"}},
		{"--group", []string{"dlq", "discard", "--reason", "r", "--yes", "--consumer", "billing", "--group", ""}},
		{"--since", []string{"dlq", "replay", "--reason", "r", "--yes", "--consumer", "billing", "--since", ""}},
		{"--topic", []string{"retention", "forget", "billing", "--reason", "r", "--topic", ""}},
		{"--file", []string{"retention", "restore", "--archive", t.TempDir(), "--reason", "r", "--yes", "--file", ""}},
		{"--from-offsets", []string{"reconcile", "refill", "--consumer", "c", "--topic", "t", "--reason", "r", "--yes", "--from-offsets", ""}},
	} {
		done := run(t, command(t, millrace, []string{nobodyThere}, c.args...))
		require.Equal(t, 2, done.code, "%v\n%s\n%s", c.args, done.stdout, done.stderr)
		require.Contains(t, done.stderr, c.flag+" is empty", "%v", c.args)
	}
}

func TestAWrongCommandLineLeadsToTheRightOne(t *testing.T) {
	t.Parallel()
	for line, meant := range map[string]string{
		"console":           "millrace run --roles console",
		"event search 4711": "millrace event search --uuid 4711",
	} {
		done := run(t, command(t, millrace, []string{nobodyThere}, strings.Fields(line)...))
		require.Equal(t, 2, done.code, line)
		require.Contains(t, done.stderr, meant)
	}
}

const (
	canary         = "canary-5f2d"
	metadataCanary = "metadata-canary-71c4" // which "outbox show" is for showing, too
)

// No flag takes a secret: --database-url, which may hold a password, says so when it does.
func TestNoFlagIsForASecret(t *testing.T) {
	t.Parallel()
	done := run(t, command(t, millrace, nil, "migrate", "status", "--database-url", "postgres://a:"+canary+"@127.0.0.1:1/x"))
	require.Contains(t, done.stderr, "MILLRACE_DATABASE_URL_FILE")
	require.NotContains(t, done.stderr, canary)
	for _, args := range [][]string{{"run"}, {"lag"}, {"doctor"}, {"consume"}, {"migrate", "grants"}, {"bench", "write"}} {
		help := run(t, command(t, millrace, nil, append(args, "--help")...)).stdout
		require.NotContains(t, strings.ToLower(help), "--password", "%v", args)
		require.NotContains(t, strings.ToLower(help), "--sasl", "%v", args)
	}
}
