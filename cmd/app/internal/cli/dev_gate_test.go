//go:build gate

package cli_test

import (
	"bufio"
	"encoding/json"
	"fmt"
	"net/http"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/tools/service"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func startDev(t *testing.T, environment []string, args ...string) (*exec.Cmd, *bufio.Reader) {
	t.Helper()
	cmd := command(t, millrace, environment, append([]string{"dev", "--state-dir", testkit.StateDir(t)}, args...)...)
	stdout, err := cmd.StdoutPipe()
	require.NoError(t, err)
	cmd.Stderr, cmd.WaitDelay = t.Output(), time.Minute // a process that survives would keep the pipe open
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	return cmd, bufio.NewReader(stdout)
}

func devServices(t *testing.T) []string {
	return []string{"MILLRACE_DATABASE_URL=" + testkit.DSN(t), "MILLRACE_KAFKA_BROKERS=" + testkit.Kafka(t)[0]}
}

func TestDevAloneServesAMigratedDatabaseAndCreatesTopicsUntilItIsStopped(t *testing.T) {
	t.Parallel()
	cmd, stdout := startDev(t, nil, "--shards", "1", "--json")
	var addresses struct {
		DatabaseURL  string   `json:"database_url"`
		KafkaBrokers []string `json:"kafka_brokers"`
		Console      string   `json:"console"`
	}
	require.NoError(t, json.NewDecoder(stdout).Decode(&addresses))
	page, err := http.Get(addresses.Console)
	require.NoError(t, err)
	require.NoError(t, page.Body.Close())
	require.Equal(t, http.StatusOK, page.StatusCode)

	db := testkit.Open(t, "pgx", addresses.DatabaseURL)
	require.Equal(t, 1, testkit.Scan[int](t, db, "select count(*) from millrace.outbox_shard"))
	longest := strings.Repeat("a", naming.MaxTopicLength)
	testkit.Exec(t, db, "insert into millrace.outbox (event_id, topic) values ('e', 'deposits'), ('f', $1)", longest)
	client := testkit.ClientOn(t, addresses.KafkaBrokers, kgo.MetadataMinAge(10*time.Millisecond))
	require.Eventually(t, func() bool {
		topics, err := kadm.NewClient(client).ListTopics(t.Context())
		return err == nil && topics.Has("deposits") && topics.Has("deposits.dlq") && topics.Has(header.DeadLetterTopic(longest))
	}, time.Minute, 20*time.Millisecond)

	require.NoError(t, cmd.Process.Signal(syscall.SIGTERM))
	require.NoError(t, cmd.Wait())
	require.Error(t, db.Ping(), "PostgreSQL has stopped")
}

func TestDevGivesItsCommandTheAddressesAndExitsWithItsCode(t *testing.T) {
	t.Parallel()
	const script = `test "$DATABASE_URL $KAFKA_BROKER $MILLRACE_DEVELOP" = "$MILLRACE_DATABASE_URL $MILLRACE_KAFKA_BROKERS 1" &&
		millrace outbox stats >&2 && { sleep 600 & echo $!; exit 42; }`
	cmd, stdout := startDev(t, devServices(t), "sh", "-c", script)
	var left int
	_, err := fmt.Fscan(stdout, &left)
	require.NoError(t, err)
	require.EqualError(t, cmd.Wait(), "exit status 42")
	require.False(t, service.Alive(left), "the command's background process")
}

func TestDevSaysThatItsCommandWasKilled(t *testing.T) {
	t.Parallel()
	done := run(t, command(t, millrace, devServices(t), "dev", "--state-dir", testkit.StateDir(t), "--", "sh", "-c", "kill -s KILL $$"))
	require.Equal(t, 137, done.code, done.stderr)
	require.Contains(t, done.stderr, "SIGKILL")
}

func TestDevKilledAtTheStartLeavesNoCommand(t *testing.T) {
	t.Parallel()
	cmd, stdout := startDev(t, devServices(t), "--", "sh", "-c", `echo $$; kill -s KILL $PPID; exec sleep 90 2>&-`)
	var pid int
	_, err := fmt.Fscanln(stdout, &pid)
	require.NoError(t, err)
	require.EqualError(t, cmd.Wait(), "signal: killed")
	require.Eventually(t, func() bool { return !service.Alive(pid) }, time.Minute, 10*time.Millisecond)
}

func TestDevPassesASignalToAllProcessesOfItsCommand(t *testing.T) {
	t.Parallel()
	// Like "go run", the outer shell passes no signal on. The inner one needs the database while it shuts down.
	const script = `sh -c 'trap "millrace outbox stats >&2 && echo clean; exit" TERM INT; echo $$; while :; do sleep 0.1; done'; exit 1`
	for signal, want := range map[syscall.Signal]string{syscall.SIGTERM: "exit status 143", syscall.SIGKILL: "signal: killed"} {
		t.Run(signal.String(), func(t *testing.T) {
			t.Parallel()
			cmd, stdout := startDev(t, devServices(t), "--", "sh", "-c", script)
			var inner int
			_, err := fmt.Fscanln(stdout, &inner)
			require.NoError(t, err)
			require.NoError(t, cmd.Process.Signal(signal))
			if signal == syscall.SIGTERM {
				line, err := stdout.ReadString('\n')
				require.NoError(t, err)
				require.Equal(t, "clean\n", line)
			}
			require.EqualError(t, cmd.Wait(), want)
			require.Eventually(t, func() bool { return !service.Alive(inner) }, time.Minute, 10*time.Millisecond)
		})
	}
}
